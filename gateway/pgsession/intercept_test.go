// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"strings"
	"testing"
)

// TestLostTransaction: a client whose transaction died while it was silent learns it from its next statement, whatever
// that is.
func TestLostTransaction(t *testing.T) {
	for _, c := range []struct{ name, sends, toClient, left string }{
		{"a statement", "Q insert", "40001, ZE", ""},
		{"COMMIT", "Q commit", "40001, ZI", ""},
		{"ROLLBACK", "Q rollback", "", "Q rollback"},
		{"COMMIT, prepared", "P - commit | B - | E | S", "40001, ZI", ""},
		{"a statement without a Sync yet", "P - insert | B - | E", "40001", ""},
		{"a Sync", "S", "ZT", ""},
		{"ROLLBACK behind a Close", "C-S a | P - rollback | B - | E | S", "3 ", "P rollback, B , , S "},
		{"a statement and ROLLBACK", "Q insert | Q rollback", "40001, ZE", "Q rollback"},
	} {
		s := NewSession()
		play(s, "Q begin | > C | > Z T | Q insert | > C | > Z T")
		if v := s.ServerLost(); v.Tell != nil || !s.MustIntercept() {
			t.Errorf("%s: the client receives %q before it asks", c.name, summarize(v.Tell))
		}
		var b []byte
		for line := range strings.SplitSeq(c.sends, "|") {
			b = append(b, parseMessage(strings.TrimSpace(line))...)
		}
		left, toClient := s.Intercept(b)
		if summarize(toClient) != c.toClient || summarize(left) != c.left {
			t.Errorf("%s: the client gets %q, and the server %q", c.name, summarize(toClient), summarize(left))
		}
	}
}

// TestLostSavepoint: a transaction that had failed is lost too, and a client that wants to go back to a savepoint is
// told to repeat it.
func TestLostSavepoint(t *testing.T) {
	s := NewSession()
	play(s, "Q begin | > C | > Z T | Q savepoint a | > C | > Z T | Q insert | > E 23505 | > Z E")
	s.ServerLost()
	if left, toClient := s.Intercept(parseMessage("Q rollback to a")); len(left) > 0 || summarize(toClient) != "40001, ZE" {
		t.Errorf("the client gets %q, the next server %q", summarize(toClient), summarize(left))
	}
}
