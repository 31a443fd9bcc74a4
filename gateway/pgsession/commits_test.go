// SPDX-License-Identifier: Apache-2.0

package pgsession

import "testing"

// TestDoubtCommits: only the success of something that may have committed is held back (PROTOCOL 16.26).
func TestDoubtCommits(t *testing.T) {
	const begin, quiet = "Q begin | > C | > Z T | ", "Q SET client_min_messages = 'ERROR' | > C | > Z I | "
	for _, c := range []struct {
		before          string
		cancel          bool
		after, response string
		want            CommitDoubt
	}{
		{"Q insert", true, "", "C", Cancelled},
		{begin + "Q commit", true, "", "C", Cancelled},
		{"P - insert | B - | E | S | > 1 | > 2 | > C", true, "", "Z I", Cancelled},
		{"Q select 1 | Q insert", true, "> E 22012 | > Z I", "C", Cancelled},
		{"Q insert", true, "> E 57014", "Z I", NoDoubt},
		{"Q insert", true, "> E 57014 | > Z I | Q insert", "C", NoDoubt},
		{begin + "Q insert", true, "", "C", NoDoubt},
		{"Q set client_min_messages to 'warning' | > C | > Z I | Q insert", false, "", "C", NoDoubt},
		{quiet + "Q insert", false, "", "C", SlowAndUnwarned},
		{quiet + "Q select charge()", false, "", "C", SlowAndUnwarned},
		{quiet + "Q with a as (delete from t) select", false, "", "C", SlowAndUnwarned},
		{quiet + "Q select count(*) from t", false, "", "C", NoDoubt},
	} {
		s := NewSession()
		s.UseCatalog(catalogOf(t, routine{name: "charge", language: "sql", volatility: "v"}))
		if play(s, c.before); c.cancel {
			s.CancelSent()()
		}
		play(s, c.after)
		if got := s.DoubtCommits(parseMessage(c.response), true); got != c.want {
			t.Errorf("%+v: %d", c, got)
		}
	}
}

// TestDoubtWithoutCatalog: a slow query that calls anything may have written, until a catalog says otherwise.
func TestDoubtWithoutCatalog(t *testing.T) {
	for sql, want := range map[string]CommitDoubt{"select charge()": SlowAndUnwarned, "select a from t": NoDoubt} {
		s := NewSession()
		play(s, "Q "+sql)
		if got := s.DoubtCommits(parseMessage("C"), true); got != want {
			t.Errorf("%s: %d", sql, got)
		}
	}
}

// TestClearSlowDoubt: a catalog that comes late judges a slow response as one that was there would have.
func TestClearSlowDoubt(t *testing.T) {
	const quiet = "Q SET client_min_messages = 'ERROR' | > C | > Z I | "
	for _, c := range []struct {
		script       string
		cancel, want bool
	}{
		{"Q set work_mem = '8MB'", false, true},
		{"Q insert", false, true},
		{"Q insert", true, false},
		{quiet + "Q select count(*) from t", false, true},
		{quiet + "Q select charge()", false, false},
		{quiet + "Q insert", false, false},
	} {
		s := NewSession()
		play(s, c.script)
		if s.DoubtCommits(parseMessage("C"), true) != SlowAndUnwarned || s.ClearSlowDoubt() {
			t.Errorf("%+v: there is no doubt without a catalog", c)
		}
		if c.cancel {
			s.CancelSent()()
		}
		s.UseCatalog(catalogOf(t, routine{name: "charge", language: "sql", volatility: "v"}))
		cleared := s.ClearSlowDoubt()
		if passes := s.DoubtCommits(parseMessage("Z I"), false) == NoDoubt; cleared != c.want || passes != c.want {
			t.Errorf("%+v: cleared %t, and the rest passes: %t", c, cleared, passes)
		}
	}
}

// TestLateCancel: a cancel that is still on its way may hit the next statement.
func TestLateCancel(t *testing.T) {
	s := NewSession()
	play(s, "Q select 1")
	s.CancelSent()
	play(s, "> C | > Z I | Q insert")
	if got := s.DoubtCommits(parseMessage("C"), false); got != Cancelled {
		t.Errorf("the doubt is %d", got)
	}
}
