// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"bytes"
	"slices"
	"testing"
)

// TestFatalIsWithheld: a FATAL error is withheld from the client until its cause is known.
func TestFatalIsWithheld(t *testing.T) {
	s := NewSession()
	if got := s.TrackBackend(append(parseMessage("N x"), parseMessage("FATAL 57P01")...)); summarize(got) != "N x" || errorField(s.LastFatal()[headerSize:], 'C') != "57P01" {
		t.Errorf("the client receives %q, and the final message is %q", got, s.LastFatal())
	}
}

// TestTrailingFatal: a stopping Postgres flushes its descriptions together with its FATAL error. The client gets neither,
// and the batch is retried.
func TestTrailingFatal(t *testing.T) {
	for response, again := range map[string]bool{"T": true, "D": false} {
		s := NewSession()
		play(s, "Q begin | > C | > Z T | Q select")
		out := s.TrackBackend(slices.Concat(parseMessage(response+" x"), encodeError("FATAL", "57P01", "")))
		if v := s.ServerLost(); (len(out) == 0) != again || (v.Again != nil) != again {
			t.Errorf("%s: the client receives %q, and the next server receives %q", response, out, v.Again)
		}
	}
	for routine, last := range map[string]bool{"quickdie": true, "exec_stmt_raise": false} {
		if notice := encode('N', []byte("C57P02\x00R"+routine+"\x00\x00")); (trailingFatal(notice) != nil) != last {
			t.Errorf("a notice from %s is the server's final message: %t", routine, !last)
		}
	}
}

// TestPlannedStopIsNotCalledAnOutage: a session cannot tell why its server was stopped, so the message allows for a restart.
func TestPlannedStopIsNotCalledAnOutage(t *testing.T) {
	s := NewSession()
	play(s, "Q begin | > C | > Z T | Q insert | > C | > Z T | Q insert")
	s.TrackBackend(parseMessage("FATAL 57P01"))
	if v := s.ServerLost(); !bytes.Contains(v.Tell, []byte("the server has restarted")) {
		t.Errorf("the client gets %q", v.Tell)
	}
}
