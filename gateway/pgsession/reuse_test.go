// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"strings"
	"testing"
)

// TestReuseKeepsState: what is to be restored is not overwritten by the messages that follow it.
func TestReuseKeepsState(t *testing.T) {
	for script, want := range map[string]string{
		"Q begin | > C | > Z T | Q insert":                        "Q begin",
		"P - select 1 | S | > 1 | > Z I | P - select 2 | S":       "P select 1, S ",
		"P - select 1 | S | P - select 2 | S | > 1 | > Z I":       "P select 1, S ",
		"P - select 1 | P - select 2 | S | > 1 | > 1 | > Z I | S": "P select 2, S ",
	} {
		s := NewSession()
		play(s, script+thenShutdown)
		s.ServerLost()
		if steps, _ := s.RestoreSteps(); len(steps) != 1 || summarize(steps[0]) != want {
			t.Errorf("%s: restored with %q, want %q", script, steps, want)
		}
	}
}

// TestSparesAreSmall: an idle session keeps no memory of a long statement or batch.
func TestSparesAreSmall(t *testing.T) {
	s := NewSession()
	long := strings.Repeat("x", 2*maxSpareBytes)
	play(s, "Q begin | > C | > Z T | P - select "+long+" | "+strings.Repeat("P - select 1 | P - select 2 | ", 100)+"S | "+strings.Repeat("> 1 | ", 201)+"> Z T")
	play(s, "Q "+strings.Repeat("select 1;", 100)+" | > C | > Z T")
	bt := &s.spare.batch
	if s.Waiting() || max(cap(bt.retryBytes), cap(bt.parses), cap(s.spare.unnamed)) > maxSpareBytes || max(cap(bt.effects), cap(bt.statements)) > maxSpareItems {
		t.Errorf("the session keeps %d and %d bytes, %d effects and %d statements", cap(bt.retryBytes), cap(bt.parses), cap(bt.effects), cap(bt.statements))
	}
}
