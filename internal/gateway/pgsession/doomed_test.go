// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"slices"
	"testing"
)

// TestCommitOfALostTransaction: the client has not read the error that told it of the loss. Its COMMIT must not look like a success.
func TestCommitOfALostTransaction(t *testing.T) {
	const wrote = "Q begin | > C | > Z T | Q insert | > C | > Z T"
	for _, c := range []struct {
		before, ignored, then, want string
		over                        bool
	}{
		{wrote + " | Q deallocate a", "", "Q commit", "40001, ZI", false},
		{wrote, "Q deallocate a", "Q commit", "40001, ZI", false},
		{wrote, "P - rollback", "S | > 1 | > Z E | Q end", "40001, ZI", false},
		{wrote + " | C-S a | S", "", "Q x | > E 25P02 | > Z E | P - commit | B - | E | S | > 1 | > 2", "40001, ZI", false},
		{wrote + " | Q insert; commit", "", "Q commit", "08007, ZI", false},
		{wrote, "Q deallocate a", "Q commit; insert", "08007", true},
		{wrote, "Q deallocate a", "Q prepare transaction 'a'", "40001, ZI", false},
		{wrote, "Q deallocate a", "Q rollback; reset all", "C ROLLBACK, ZI", false},
		{wrote, "Q deallocate a", "Q rollback and chain", "C ROLLBACK, ZI", false},
		{wrote, "Q deallocate a", "Q rollback", "C ROLLBACK, ZI", false},
		{wrote, "Q deallocate a", "Q rollback | > C | > Z I | Q begin; x | > C | > E 1 | > Z E | Q commit", "C ROLLBACK, ZI", false},
		{wrote, "Q commit", "Q commit", "40001, ZI", false},
		{wrote + " | Q commit", "", "Q commit | > C | > Z I | Q commit", "08007, ZI", false},
		{wrote, "Q commit", "Q begin | > C | > Z T | Q commit", "C ROLLBACK, ZI", false},
		{wrote, "Q commit", "Q select | > C | > Z I | Q commit", "C ROLLBACK, ZI", false},
		{wrote + " | Q commit | C-S a | S", "", "Q commit", "08007, ZI", false},
		{"Q select", "", "Q commit", "C ROLLBACK, ZI", false},
		{wrote, "Q x", "Q rollback; begin; x | > C | > C | > E 1 | > Z E | Q rollback to a", "C ROLLBACK, ZI", false},
		{"", "", "Q commit", "C ROLLBACK, ZI", false},
		{"", "", "Q begin; x | > C | > E 1 | > Z E | Q commit", "C ROLLBACK, ZI", false},
	} {
		s := NewSession()
		play(s, c.before+stops)
		s.End()
		if c.ignored != "" {
			left, _ := s.Answer(spell(c.ignored))
			s.Send(left)
		}
		play(s, c.then)
		if got := read(s.Hear(slices.Concat(spell("C ROLLBACK"), spell("Z I")))); got != c.want || s.Over() != c.over {
			t.Errorf("%+v: the client gets %s, over: %t", c, got, s.Over())
		}
	}
}

func TestDoubtReplacesAnOldLoss(t *testing.T) {
	s := NewSession()
	play(s, "Q begin | > C | > Z T | Q insert | > C | > Z T")
	s.End()
	s.Answer(spell("Q commit"))
	play(s, "Q insert")
	s.End()
	play(s, "Q commit")
	if got := read(s.Hear(spell("C COMMIT"))); got != "08007" {
		t.Error(got)
	}
}

// TestLocalSettingIsTakenBack: PgBouncer would go on with it, for other transactions.
func TestLocalSettingIsTakenBack(t *testing.T) {
	s := NewSession()
	s.Know(map[string]string{"search_path": "public"})
	play(s, "Q begin | > C | > Z T | Q set local search_path = a | > C | > S= search_path a | > Z T | Q commit")
	if got := read(s.End().Tell); got != "08007, S search_path public, ZI" {
		t.Error(got)
	}
}
