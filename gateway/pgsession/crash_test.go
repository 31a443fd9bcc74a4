// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"bytes"
	"strings"
	"testing"
)

// TestCrash: a statement that may have crashed its server is not retried, and its client is not told to retry it.
func TestCrash(t *testing.T) {
	const begun = "Q begin | > C | > Z T"
	quickdie := encode('N', []byte("C57P02\x00Rquickdie\x00\x00"))
	for _, c := range []struct {
		name, script    string
		last            []byte
		reset           bool
		toClient, again string
	}{
		{"the backend sends nothing", begun + " | Q hog", nil, false, "57P02, ZE", ""},
		{"another process has crashed, perhaps its worker", begun + " | Q hog", quickdie, false, "57P02, ZE", ""},
		{"with its BEGIN", "P - begin | B - | E | P - hog | B - | E | S", nil, false, "57P02, ZE", ""},
		{"while it is prepared", "P - hog | S", nil, false, "57P02, ZI", ""},
		{"while it is planned", "P a hog | S | > 1 | > Z I | B a | S", nil, false, "57P02, ZI", ""},
		{"later in a transaction", begun + " | Q insert | > C | > Z T | Q hog", nil, false, "57P02, ZE", ""},
		{"in a session that ends", "Q listen a | > C | > Z I | " + begun + " | Q hog", nil, false, "57P02", ""},
		{"outside a transaction", "Q hog", nil, false, "08007, ZI", ""},
		{"the server is stopped", begun + " | Q insert", parseMessage("FATAL 57P01"), false, "", "Q insert"},
		{"it was never read", begun + " | Q insert", nil, true, "", "Q insert"},
		{"only what came behind it was never read", begun + " | Q hog | Q insert", nil, true, "57P02, ZE, 57P02, ZE", ""},
		{"only a part may be unread", begun + " | Q hog" + strings.Repeat(" ", minSegmentBytes) + "x", nil, true, "57P02, ZE", ""},
		{"it was read before the reset", begun + " | Q hog | > T", nil, true, "57P02, ZE", ""},
		{"BEGIN", "P - begin | B - | E | S", nil, false, "", "P begin, B , , S "},
		{"ROLLBACK", begun + " | Q insert | > C | > Z T | Q rollback", nil, false, "", "Q rollback"},
	} {
		s := NewSession()
		play(s, c.script)
		if s.TrackBackend(c.last); c.reset {
			s.MarkConnReset()
		}
		v := s.ServerLost()
		if summarize(v.Tell) != c.toClient || summarize(v.Again) != c.again || (c.toClient != "") != bytes.Contains(v.Tell, []byte("can cause a crash")) {
			t.Errorf("%s: the client gets %q, the next server %q", c.name, v.Tell, summarize(v.Again))
		}
	}
}

// TestUnacknowledged: a statement that was not acknowledged is no suspect, but may have run.
func TestUnacknowledged(t *testing.T) {
	const begun = "Q begin | > C | > Z T"
	for _, c := range []struct{ name, script, toClient, again string }{
		{"the first of a transaction", begun + " | Q insert", "", "Q insert"},
		{"a later one", begun + " | Q insert | > C | > Z T | Q insert", "40001, ZE", ""},
		{"COMMIT", begun + " | Q insert | > C | > Z T | Q commit", "08007, ZI", ""},
		{"outside a transaction", "Q insert", "08007, ZI", ""},
		{"in a session that ends", "Q listen a | > C | > Z I | " + begun + " | Q insert", "57P01", ""},
		{"it was answered in part", begun + " | Q hog | > T", "57P02, ZE", ""},
	} {
		s := NewSession()
		play(s, c.script)
		s.MarkUnacknowledged()
		if v := s.ServerLost(); summarize(v.Tell) != c.toClient || summarize(v.Again) != c.again {
			t.Errorf("%s: the client gets %q, the next server %q", c.name, v.Tell, summarize(v.Again))
		}
	}
}
