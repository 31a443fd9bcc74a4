// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"
)

// TestPreparedBytesLimit: a client that prepares statements without end costs the gateway little memory, and is pinned.
func TestPreparedBytesLimit(t *testing.T) {
	s := NewSession()
	for i := range 2 * maxPreparedBytes >> 14 {
		play(s, fmt.Sprintf("P p%d %s | S | > 1 | > Z I", i, strings.Repeat("x", 1<<14)))
	}
	size := 0
	for _, p := range s.prepared {
		size += len(p.message)
	}
	play(s, "Q begin | > C | > Z T | Q x | > C | > Z T | B p511 | E | S"+thenShutdown) // it only reads, as all of them
	if v := s.ServerLost(); v.Over == "" || size > maxPreparedBytes || errorField(v.Tell[headerSize:], 'C') != "57P01" {
		t.Errorf("the gateway keeps %d bytes, and the session ends because %q: %s", size, v.Over, summarize(v.Tell))
	}
}

// TestManyArePrepared: statements may be too many although they are short. The session continues with all of them, or
// ends.
func TestManyArePrepared(t *testing.T) {
	s := NewSession()
	for i := range maxBatches + 1 {
		play(s, fmt.Sprintf("P p%d x | S | > 1 | > Z I", i))
	}
	v := s.ServerLost()
	steps, _ := s.RestoreSteps()
	if again := strings.Count(summarize(slices.Concat(steps...)), "P p"); v.Over == "" && again <= maxBatches {
		t.Errorf("the session continues with %d of %d statements", again, maxBatches+1)
	}
}

// TestUnnamedAfterOurError: an error of the gateway leaves the unnamed statement as an error of Postgres would.
func TestUnnamedAfterOurError(t *testing.T) {
	const prepared, inTransaction = "P - select 42 | S | > 1 | > Z I | ", "Q begin | > C | > Z T | Q x | > C | > Z T | P - select 42 | S | > 1 | > Z T"
	for _, c := range []struct {
		before, after string // the server's loss
		kept          bool
	}{
		{prepared + "Q insert", "", false},
		{prepared + "P - insert | B - | E | S", "", false},
		{prepared + "P named insert | B named | E | S", "", true},
		{prepared + "B - | E | Q skipped | S", "", true},
		{inTransaction, "Q insert", false},
		{inTransaction, "P - insert", false},
		{inTransaction, "C-S", false},
		{inTransaction, "B -", true},
	} {
		s := NewSession()
		play(s, c.before+thenShutdown)
		if v := s.ServerLost(); v.Over != "" || v.Again != nil {
			t.Fatalf("%s: %+v", c.before, v)
		}
		if c.after != "" {
			s.Intercept(parseMessage(c.after))
		}
		steps, _ := s.RestoreSteps()
		if got := summarize(slices.Concat(steps...)); strings.Contains(got, "select 42") != c.kept {
			t.Errorf("%s, and then %s: the next server gets %s", c.before, c.after, got)
		}
	}
}

// TestPoolerStatementsMove: the most that compose/pgbouncer leaves in a session is restored, although the server reads only while
// its responses are read.
func TestPoolerStatementsMove(t *testing.T) {
	const statements = 100
	s := NewSession()
	for i := range statements {
		play(s, fmt.Sprintf("P p%d select %s | S | > 1 | > Z I", i, strings.Repeat("x", bufferSize-100)))
	}
	if v := s.ServerLost(); v.Over != "" {
		t.Fatal(v.Over)
	}
	near, far := net.Pipe()
	defer near.Close()
	parsed := 0
	go func() {
		server := &Conn{Conn: far}
		for b, _, err := server.Next(); err == nil; b, _, err = server.Next() {
			parsed += countMessages(b, "P")
			eachMessage(b, func(m message) {
				_, _ = far.Write(map[byte][]byte{'P': encode('1', nil), 'S': encode('Z', []byte{txIdle})}[m.kind])
			})
		}
	}()
	if err := s.Replay(&Server{Conn: &Conn{Conn: near}, commits: commitsFit}); err != nil || parsed != statements {
		t.Errorf("the server has %d statements: %v", parsed, err)
	}
}
