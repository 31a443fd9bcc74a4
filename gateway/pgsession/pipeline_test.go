// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"slices"
	"strings"
	"testing"
)

// savepointMode is how Postgrex survives an error in a transaction. Postgres discards the RELEASE.
const savepointMode = "Q savepoint s | B a | E | Q release s | > C | > Z T | > 2 | > E 23505 | S | Q rollback to s | > Z E | > C | > Z T"

const preparedAndBegun = "P a insert | S | > 1 | > Z I | Q begin | > C | > Z T"

// TestResponseMatching: the gateway expects exactly the responses that Postgres sends, and synthesises no others.
func TestResponseMatching(t *testing.T) {
	const copyIn = "P - copy t from stdin | B - | E | S"
	for _, c := range []struct {
		name, script, toClient string
		over                   bool
	}{
		{"a query behind an error", preparedAndBegun + " | " + savepointMode + " | Q commit | > C | > Z I", "", false},
		{"queries and calls that are sent before the error arrives", "P - x | Q a | F | Q b | S | > E 1 | > Z I", "", false},
		{"and after it", "P - x | H | > E 1 | Q a | F | S | > Z I", "", false},
		{"what follows the Sync counts", "P - x | Q a | S | Q insert | > E 1 | > Z I", "08007, ZI", false},
		{"an error in a query discards nothing", "P - a | Q x | Q insert | > 1 | > E 1 | > Z I", "08007, ZI", false},
		{"nor does one at a Sync", "P - a | B - | E | S | Q insert | > 1 | > 2 | > C | > E 1 | > Z I", "08007, ZI", false},
		{"a COMMIT that is discarded", "Q begin | > C | > Z T | Q x | > E 1 | > Z E | E | P - commit | B - | E | S | Q insert | > E 1", "ZE, 40001, ZE", false},
		{"a ROLLBACK that is discarded", "Q begin | > C | > Z T | P - x | P - rollback | B - | E | S | > E 1", "ZE", false},
		{"a Flush by itself", "Q insert | H", "08007, ZI", false},
		{"a Sync by itself", "Q insert | S", "08007, ZI, ZI", false},
		{"the gateway's error discards a query too", "P - a | B - | E | Q b | Q c | S | > 1", "08007, ZI", false},
		{"unless it is the answer to that query", "P - a | B - | E | Q b | > 1 | > 2 | > C", "08007, ZI", false},
		{"Syncs during a COPY", "Q copy t from stdin | S | d x | S | c | > G | > C | > Z I", "", false},
		{"Syncs after it has begun", "Q copy t from stdin | > G | S | H | d x | c | > C | > Z I", "", false},
		{"both Syncs of a COPY at once", copyIn + " | d x | c | S | > 1 | > 2 | > G | > C | > Z I", "", false},
		{"a COPY that is refused", copyIn + " | d x | c | S | > 1 | > 2 | > E 1 | > Z I | > Z I", "", false},
		{"a COPY that may have read its Sync", copyIn + " | > 1 | > 2 | > G | d x | c | S | > E 1 | > Z I", "08007", true},
		{"a cancel that may have hit the message before", "P - a | Q b | > 1 | > E 57014 | S | > Z I", "08007", true},
		{"a block without a BEGIN, which a Sync commits", "P - a | B - | E | Q b | > 1 | > 2 | > C | > C | > Z T | B a | E | S", "08007", true},
		{"an answer to nothing", "> Z I", "08007", true},
		{"an answer to something else", "Q a | > 2 | > Z I", "08007", true},
		{"a statement that is not the one that was sent", "P - set a = 1 | S | > 1 | > Z I | B x | P - a | S | B - | E | S | > E 1 | > Z I | > 2 | > C | > Z I", "08007", true},
	} {
		s := NewSession()
		play(s, c.script+thenShutdown)
		if v := s.ServerLost(); summarize(v.Tell) != c.toClient || (v.Over != "") != c.over || v.Again != nil {
			t.Errorf("%s: the client gets %q, the next server %q, over %q", c.name, summarize(v.Tell), summarize(v.Again), v.Over)
		}
	}
}

// TestFailedCopy: a COPY that fails in a line has read the Sync before its data, but perhaps not one among them.
func TestFailedCopy(t *testing.T) {
	const begun = "P - copy t from stdin | B - | E | S | > 1 | > 2 | > G"
	for _, c := range []struct {
		before, context, after string
		pinned                 bool
	}{
		{begun + " | d x | c | S", `COPY t, line 1, column a: "x"`, "> Z I", false},
		{begun + " | d x", "COPY t, Zeile 12", "d x | c | S | > Z I", false},
		{begun + " | f x | S", "COPY t, line 1", "> Z I", false},
		{begun + " | d x | c | S", "COPY t, line 0", "> Z I", true},
		{begun + " | d x | c | S", "PL/pgSQL function f() line 3 at RAISE", "> Z I", true},
		{begun + " | d x | S | d x | c | S", "COPY t, line 1", "> Z I", true},
		{"P - copy t from stdin | B - | E | d x | S | c | S | > 1 | > 2 | > G", "COPY t, line 1", "> Z I", true},
	} {
		s := NewSession()
		play(s, c.before)
		s.TrackBackend(encode('E', []byte("VERROR\x00C22P02\x00W"+c.context+"\x00\x00")))
		play(s, c.after+" | Q select | > C | > Z I")
		if why := s.PinnedBy(); (why != "") != c.pinned || !c.pinned && s.InTransaction() {
			t.Errorf("%s, %s: pinned by %q", c.before, c.context, why)
		}
	}
}

// TestManyErrors: discarded queries do not accumulate until the client blocks forever.
func TestManyErrors(t *testing.T) {
	for _, before := range []string{"", "> Z I | "} { // also if the gateway has lost count
		s := NewSession()
		play(s, before+preparedAndBegun)
		for range maxBatches {
			play(s, savepointMode)
		}
		if s.Full() {
			t.Errorf("after %q the client has to wait", before)
		}
	}
}

// TestErrorWaitsForNextMessage: a client that has all its answers, but has not sent its Sync, gets the error for what
// it sends next.
func TestErrorWaitsForNextMessage(t *testing.T) {
	for sends, want := range map[string]string{"S": "08007, ZI", "Q select": "08007, ZI", "H | B - | Q select | S": "08007, ZI", "H": ""} {
		s := NewSession()
		play(s, "P - insert | B - | E | H | > 1 | > 2 | > C")
		toClient := s.ServerLost().Tell
		for line := range strings.SplitSeq(sends, " | ") {
			_, more := s.Intercept(parseMessage(line))
			toClient = append(toClient, more...)
		}
		if summarize(toClient) != want {
			t.Errorf("%s: the client gets %q", sends, summarize(toClient))
		}
	}
}

// TestEachCommitIsRefused: also if the answers to several arrive at once.
func TestEachCommitIsRefused(t *testing.T) {
	s := NewSession()
	play(s, "Q begin | > C | > Z T | Q insert | > C | > Z T | Q insert"+thenShutdown)
	s.ServerLost()
	play(s, "Q commit | Q commit")
	if got := summarize(s.TrackBackend(slices.Concat(parseMessage("C ROLLBACK"), parseMessage("Z I"), parseMessage("C COMMIT"), parseMessage("Z I")))); got != "40001, ZI, 40001, ZI" {
		t.Error(got)
	}
}
