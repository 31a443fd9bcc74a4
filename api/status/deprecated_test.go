// SPDX-License-Identifier: Apache-2.0

package status

import "testing"

// TestQuiet: a Postgres error is removed to its end, even past a quotation mark, and the rest stays.
func TestQuiet(t *testing.T) {
	got := Quiet(Doc{Node: "pg1", Decision: `pg2 has ended: FATAL: no key "hunter2"`, Members: []Member{{Name: "pg2", Trouble: "its disk is full"}}})
	if got.Decision != "pg2 has ended (its log says more)" || got.Node != "pg1" || got.Members[0].Trouble != "its disk is full" {
		t.Errorf("got %+v", got)
	}
}

// TestQuietRules: Postgres quotes a bad token of pg_hba.conf, which may be part of a password.
func TestQuietRules(t *testing.T) {
	for release, cause := range map[string]string{"0.2.0": ": bad option: hunter2", "later": ": ERROR: bad option: hunter2"} {
		if got := Quiet("The last valid rules apply, if there were any" + cause); got != "The last valid rules apply (its log says more)" {
			t.Errorf("from a node of %s: %s", release, got)
		}
	}
}
