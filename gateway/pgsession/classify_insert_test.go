// SPDX-License-Identifier: Apache-2.0

package pgsession

import "testing"

func TestInsertsOneRow(t *testing.T) {
	for sql, want := range map[string]bool{
		"insert into t values (1)": true,
		`/* a */ INSERT INTO s."T" ("a", b) VALUES ($1::int, -1.5, 'it''s )', DEFAULT);`: true,

		"insert into t values (1) returning a":            false,
		"insert into t values (1) on conflict do nothing": false,
		"insert into t values (1) limit 0":                false,
		"insert into t values (1), (2)":                   false,
		"insert into t values (1); select":                false,
		"insert into t values (generate_series(1, 2))":    false,
		"insert into t values ($1.unnest)":                false,
		"insert into t values ($1 -2)":                    false,
		"insert into t select 1 union values (2)":         false,
		"insert into t (values (1)) union values (2)":     false,
		`insert into t values (E'\') --'), ('')`:          false,
		"insert into t values (1":                         false,
		"insert into t.":                                  false,
		"update t set a = 1":                              false,
		"":                                                false,
	} {
		if insertsOneRow(sql) != want {
			t.Errorf("%s: want %t", sql, want)
		}
	}
}
