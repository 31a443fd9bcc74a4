// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"errors"
	"fmt"
	"testing"
)

func TestTextActsOutside(t *testing.T) {
	for sql, want := range map[string]bool{
		"COPY t FROM PROGRAM 'a'":                                       true,
		"copy (select 1) to E'/a'":                                      true,
		"execute format('copy t to %L', f)":                             true,
		"do language plperl $$ 1 $$":                                    true,
		"do $a$ 1; $a$\nlanguage plpython3u":                            true,
		"select pg_logical_emit_message($1, 'a', 'b')":                  true,
		"select pg_logical_emit_message(true, 'a', 'b')":                false,
		"copy t (program) from stdin; set a to 'b'":                     false,
		"copy t to stdout":                                              false,
		"do $$ begin end $$ language 'plpgsql'":                         false,
		"insert into t select on conflict do update set language = 'a'": false,
	} {
		if textActsOutside(sql) != want {
			t.Errorf("%s: want %t", sql, want)
		}
	}
}

// TestUnknownCode: only known code is resent, or reported as rolled back (PROTOCOL 16.27).
func TestUnknownCode(t *testing.T) {
	c := catalogOf(t,
		routine{name: "plain", language: "sql", volatility: "v", body: []byte("insert into t select gen_salt('bf')")},
		routine{name: "gen_salt", language: "c", volatility: "v", extension: "pgcrypto"},
		routine{name: "distance", language: "c", volatility: "i", extension: "novel"},
		routine{name: "launch", language: "c", volatility: "v", extension: "novel"},
		routine{name: "peek", language: "c", volatility: "s", extension: "novel"},
		routine{name: "script", language: "plpython3u", volatility: "i"},
		routine{name: "wrapper", language: "sql", volatility: "v", body: []byte("select peek()")},
		routine{name: "dynamic", language: "plpgsql", volatility: "v", extension: "novel", body: []byte("begin execute 'select ' || f; end")},
	)
	for name, unknown := range map[string]bool{
		"plain": false, "distance": false, "launch": true, "peek": true, "script": true, "wrapper": true, "dynamic": true, "lo_export": true,
	} {
		call := "Q begin | > C | > Z T | Q select " + name + "()"
		for _, rest := range []string{"", " | > C | > Z T", " | > C | > Z T | Q select 1"} {
			s := NewSession()
			s.UseCatalog(c)
			play(s, call+rest+thenShutdown)
			v := s.ServerLost()
			if s.MustIntercept() {
				_, v.Tell = s.Intercept(encodeQuery("commit"))
			}
			if v.InDoubt() != unknown || unknown && v.Again != nil {
				t.Errorf("%s: %q is resent, and the client gets %q", call+rest, summarize(v.Again), summarize(v.Tell))
			}
		}
		s := NewSession()
		s.UseCatalog(catalogOf(t))
		play(s, call+thenShutdown)
		if v := s.ServerLost(); v.Again != nil && errors.Is(s.CheckRoutines(c), ErrActedOutside) != unknown {
			t.Errorf("%s, which only the next server's catalog has: %v", name, s.CheckRoutines(c))
		}
	}
	s := NewSession()
	play(s, "Q begin | > C | > Z T | Q select 1"+thenShutdown)
	if s.MissCatalog(); !s.ServerLost().InDoubt() {
		t.Error("without any catalog, work counts as rolled back")
	}
}

// TestManyCallsWithoutCatalog: a session that has lost count of its calls is not suspected of the built-in functions.
func TestManyCallsWithoutCatalog(t *testing.T) {
	s := NewSession()
	for i := range 2 * maxCalls {
		play(s, fmt.Sprintf("Q select 'name%d (a remark)' | > C | > Z I", i))
	}
	if s.UseCatalog(catalogOf(t)); s.Limits() != nil {
		t.Errorf("after remarks: %v", s.Limits())
	}
	if play(s, "Q select lo_export(1, 'a')"); s.Limits() == nil {
		t.Error("a later call is missed")
	}
}
