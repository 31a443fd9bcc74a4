// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"slices"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/internal/committrace"
)

func tracingSession(method traceMethod) *Session {
	s := NewSession()
	s.UseCatalog(&Catalog{volatile: map[nameHash]bool{hashName("pay"): true}})
	s.trace.survey, s.trace.prepared = survey{method: method, rules: rulesAbsent, timeline: 1, flushed: 8}, method
	return s
}

// packet encodes the messages of a dialogue together.
func packet(script string) (b []byte) {
	for line := range strings.SplitSeq(script, "|") {
		b = append(b, parseMessage(strings.TrimSpace(line))...)
	}
	return b
}

// TestProbePlaces shows the types of the messages that the server gets, those of the probe in lower case.
func TestProbePlaces(t *testing.T) {
	const begun, written = "Q begin | > C | > Z T", "Q begin | > C | > Z T | Q truncate t | > C | > Z T"
	for _, c := range []struct{ before, sends, marker, xid string }{
		{"", "P - insert | B - | E | S", "PBEbeHS", "PBEbeHS"},
		{"", "P - select pay(1) | B - | E | S", "PBEbeHS", "PBEbeHS"},
		{"", "P - select now() | B - | E | S", "PBES", "PBES"},
		{"", "Q update", "PBCDEbeHS", "PBCDEbeHS"},
		{"", "Q update t set a = $1", "Q", "Q"},
		{"", "P - vacuum | B - | E | P - insert | B - | E | S", "PBEPBES", "PBEPBES"},
		{"", "P - commit prepared 'a' | B - | E | P - insert | B - | E | S", "PBEPBES", "PBEPBES"},
		{"Q select", "Q insert", "Q", "Q"},
		{begun, "Q insert", "Q", "PBCDECbecS"},
		{begun + " | Q select | > C | > Z T", "Q commit", "Q", "Q"},
		{written, "Q commit", "bePBCDES", "beHPBCDES"},
		{written, "P - end | B - | E | S", "PBbeES", "PBbeHES"},
		{written, "Q prepare transaction 'a'", "Q", "Q"},
		{written + " | Q x | > E 1 | > Z E", "Q commit", "Q", "Q"},
	} {
		for method, want := range map[traceMethod]string{byMarker: c.marker, byXID: c.xid} {
			s, got := tracingSession(method), ""
			play(s, c.before)
			eachMessage(s.Forward(packet(c.sends)), func(m message) {
				if strings.Contains(string(m.body), probeName) {
					m.kind += 'a' - 'A'
				}
				got += string(m.kind)
			})
			if got != want {
				t.Errorf("%s, then %s: %s, want %s", c.before, c.sends, got, want)
			}
		}
	}
}

// TestResultsWaitForTheCommit: a driver may take CommandComplete for success.
func TestResultsWaitForTheCommit(t *testing.T) {
	lost := func(s *Session) []byte { return s.ServerLost().Tell }
	for want, end := range map[string]func(*Session) []byte{
		"T , D 7, C INSERT, ZI": func(s *Session) []byte { return s.Committed(nil) },
		"T , D 7, 23503, ZI":    func(s *Session) []byte { return s.TrackBackend(packet("E 23503 | Z I")) },
		"08007, ZI":             lost,
		"40001, ZI":             func(s *Session) []byte { s.NotCommitted(committrace.Finding{}, nil); return lost(s) },
	} {
		s := tracingSession(byMarker)
		s.Forward(packet("Q insert"))
		if early := s.TrackBackend(packet("1 | 2 | 3 | T | D 7 | C INSERT | 2 | D | C SELECT")); len(early) > 0 {
			t.Errorf("before the commit, the client gets %s", summarize(early))
		}
		if _, traced := s.UnansweredCommit(); !traced {
			t.Error("the commit cannot be looked up")
		}
		if got := summarize(end(s)); got != want {
			t.Errorf("the client gets %s, want %s", got, want)
		}
	}
}

// TestCancelledProbe: a COMMIT that was skipped after the probe's error must not look successful.
func TestCancelledProbe(t *testing.T) {
	s := tracingSession(byMarker)
	play(s, "Q begin | > C | > Z T | Q insert | > C | > Z T | Q commit")
	if got := summarize(s.TrackBackend(packet("2 | E 57014 | Z E"))); got != "57014, ZE" {
		t.Errorf("the client gets %s", got)
	}
}

func TestProbesAllocateNothing(t *testing.T) {
	s, request, response := tracingSession(byMarker), packet("Q insert into t values (1)"), packet("1 | 2 | 3 | n | C INSERT | 2 | D | C SELECT | Z I")
	if n := testing.AllocsPerRun(10, func() { s.Forward(request); s.TrackBackend(response) }); n > 0 || s.Waiting() {
		t.Errorf("%v allocations; waiting: %t", n, s.Waiting())
	}
}

func TestSurvey(t *testing.T) {
	for row, want := range map[string][2]traceMethod{ // without and with decodable markers
		"t t replica 180001": {byMarker, byMarker},
		"t t logical 180001": {byXID, byMarker},
		"t t replica 190000": {byXID, byMarker},
		"t f replica 180001": {byXID, byXID},
		"f t replica 180001": {untraceable, untraceable},
	} {
		x := exchange{rows: [][]string{slices.Concat(strings.Fields(row), []string{"0000000B0000000000000001", "0/1000028", ""})}}
		if got := [2]traceMethod{parseSurvey(x, false).method, parseSurvey(x, true).method}; got != want {
			t.Errorf("%s: %v, want %v", row, got, want)
		}
	}
	for sends, want := range map[string]bool{"Q select 1": false, "Q begin": true, "P - delete | S": true} {
		if got := NewSession().Survey(packet(sends)) != nil; got != want {
			t.Errorf("a survey before %s: %t", sends, got)
		}
	}
}
