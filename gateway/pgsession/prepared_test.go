// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"bytes"
	"fmt"
	"net"
	"slices"
	"strconv"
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
	for _, p := range s.prepared.byName {
		size += len(p.message)
	}
	play(s, "Q begin | > C | > Z T | Q x | > C | > Z T | B p511 | E | S"+thenShutdown) // it only reads, as all of them
	if v := s.ServerLost(); v.Over == "" || size > maxPreparedBytes || errorField(v.Tell[headerSize:], 'C') != "57P01" {
		t.Errorf("the gateway keeps %d bytes, and the session ends because %q: %s", size, v.Over, summarize(v.Tell))
	}
}

// TestManyArePrepared: short statements are bounded by their bytes alone. The session continues with all of them in
// their order, or ends.
func TestManyArePrepared(t *testing.T) {
	const fitting = maxPreparedBytes / (statementOverhead + len("P....p00000.x..."))
	s := NewSession()
	var want []byte
	for i := range fitting {
		parse := fmt.Sprintf("P p%05d x", i)
		want = append(want, parseMessage(parse)...)
		play(s, parse+" | S | > 1 | > Z I")
	}
	if steps, _ := s.RestoreSteps(); s.PinnedBy() != "" || !bytes.HasPrefix(slices.Concat(steps...), want) {
		t.Errorf("%d statements are not restored in their order: pinned by %q", fitting, s.PinnedBy())
	}
	for i := range fitting {
		play(s, fmt.Sprintf("P q%05d x | S | > 1 | > Z I", i))
	}
	if kept := len(s.prepared.byName); s.PinnedBy() != pinManyStatements || kept*statementOverhead > maxPreparedBytes {
		t.Errorf("%d statements are kept, and the session is pinned by %q", kept, s.PinnedBy())
	}
}

// TestClosedStatementsDoNotCount: a driver's cache may replace its statements without end.
func TestClosedStatementsDoNotCount(t *testing.T) {
	s := NewSession()
	for i := range 2 * maxPreparedBytes >> 14 {
		play(s, fmt.Sprintf("P p%d %s | S | > 1 | > Z I | Q deallocate p%[1]d | > C | > Z I", i, strings.Repeat("x", 1<<14)))
	}
	if s.PinnedBy() != "" || s.prepared.bytes != 0 {
		t.Errorf("%d bytes are counted, and the session is pinned by %q", s.prepared.bytes, s.PinnedBy())
	}
}

// TestExecuteAfterManyPrepares: an inspection can still free a session that has run more PREPAREs than it has holds.
func TestExecuteAfterManyPrepares(t *testing.T) {
	s := NewSession()
	for i := range 2 * maxHolds {
		play(s, fmt.Sprintf("Q prepare p%d as select 1 | > C | > Z I | Q execute p%[1]d | > C | > Z I", i))
	}
	if !s.WantsInspection() {
		t.Errorf("the session is pinned by %q", s.PinnedBy())
	}
}

// TestLongSettingByParse: the extended protocol has the same limit for settings as a simple query.
func TestLongSettingByParse(t *testing.T) {
	s := NewSession()
	set := "set a.b = '" + strings.Repeat("x", maxSettingsBytes/2) + "'"
	play(s, "P - "+set+" | B - | E | S | > 1 | > 2 | > C | > Z I")
	if steps, _ := s.RestoreSteps(); s.PinnedBy() != "" || len(steps) == 0 || !bytes.Equal(steps[0], encodeQuery(set)) {
		t.Errorf("the setting is not restored: pinned by %q", s.PinnedBy())
	}
}

func BenchmarkPrepare(b *testing.B) {
	for _, held := range []int{1000, 10_000} {
		b.Run(strconv.Itoa(held), func(b *testing.B) {
			s := NewSession()
			for i := range held {
				play(s, fmt.Sprintf("P p%d x | S | > 1 | > Z I", i))
			}
			for b.Loop() {
				play(s, "P last x | S | > 1 | > Z I | B p0 | E | S | > 2 | > C | > Z I | Q deallocate last | > C | > Z I")
			}
		})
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
