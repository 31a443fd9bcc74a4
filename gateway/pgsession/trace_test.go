// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"slices"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/cluster/committrace"
)

func tracingSession(method traceMethod) *Session {
	s := NewSession()
	s.UseCurrentCatalog(&Catalog{volatile: map[nameHash]bool{hashName("pay"): true}})
	s.trace.survey, s.trace.prepared = survey{method: method, timeline: 1, flushed: 8}, method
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
		{"", "P - insert | B - | E | S", "PBEbecpcHS", "PBEbecpcHS"},
		{"", "P - select pay(1) | B - | E | S", "PBEbecpcHS", "PBEbecpcHS"},
		{"", "P - select now() | B - | E | S", "PBES", "PBES"},
		{"", "Q update", "q", "q"},
		{"", "Q update t set a = 'b", "Q", "Q"},
		{"", "Q update t set a = current_query()", "Q", "Q"},
		{"", "P - vacuum | B - | E | P - insert | B - | E | S", "PBEPBES", "PBEPBES"},
		{"", "P - commit prepared 'a' | B - | E | P - insert | B - | E | S", "PBEPBES", "PBEPBES"},
		{"Q select", "Q insert", "Q", "Q"},
		{begun, "Q insert", "Q", "q"},
		{begun, "P - insert | B - | E | C-S | S", "PBECS", "PBEbecpcCS"},
		{begun, "P - insert | B - | E | P - end | B - | E | S", "PBEbecPBHES", "PBEbecPBHES"},
		{begun + " | Q select | > C | > Z T", "Q commit", "Q", "Q"},
		{written, "Q commit", "becSQ", "becSQ"},
		{written, "P - end | B - | E | S", "becSPBES", "becSPBES"},
		{written, "P - end | B - | E | C-S | S", "PBECS", "PBECS"},
		{written + " | P - end | B -", "E | S", "ES", "ES"},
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

// probeOf returns what the server gets beside a client's messages: nothing, a question for the XID, or a marker.
func probeOf(s *Session, sends string) string {
	s.trace.prepared = unsurveyed
	switch sent := string(s.Forward(packet(sends))); {
	case strings.Contains(sent, emitMessage):
		return "marker"
	case strings.Contains(sent, probeName):
		return "xid"
	}
	return ""
}

// TestProbesNeedCurrentCatalog: a catalog that is missing or outdated is not taken for a harmless one, and COMMIT is still traced.
func TestProbesNeedCurrentCatalog(t *testing.T) {
	const begun, written = "Q begin | > C | > Z T", "Q begin | > C | > Z T | Q insert | > C | > Z T"
	for _, c := range []struct{ before, sends, want string }{
		{"", "Q insert", ""},
		{"", "P - insert | B - | E | S", ""},
		{begun, "Q insert", ""},
		{begun, "P - insert | B - | E | S", "xid"},
		{written, "Q commit", "xid"},
	} {
		for _, old := range []*Catalog{nil, catalogOf(t)} {
			s := NewSession()
			s.trace.survey.method = byMarker
			s.UseCatalog(old)
			play(s, c.before)
			if got := probeOf(s, c.sends); got != c.want {
				t.Errorf("%+v, with an old catalog: %t. The probe is %q", c, old != nil, got)
			}
		}
	}
	s := NewSession()
	s.trace.survey.method = byMarker
	play(s, written)
	if s.UseCurrentCatalog(catalogOf(t)); probeOf(s, "Q commit") != "marker" {
		t.Error("a transaction gets no marker although the catalog has arrived before its COMMIT")
	}
}

// TestUnreadableCode: code that may read the query string without showing it gets none with a probe.
func TestUnreadableCode(t *testing.T) {
	c := catalogOf(t,
		routine{name: "novel", language: "c", volatility: "v", extension: "novel"},
		routine{name: "distance", language: "c", volatility: "i", extension: "novel"},
		routine{name: "gen_salt", language: "c", volatility: "v", extension: "pgcrypto"},
		routine{name: "run", language: "plpgsql", volatility: "v", body: []byte("begin execute $1; end")},
		routine{name: "quoted", language: "plpgsql", volatility: "v", body: []byte("begin execute $$insert into t table pg_stat_activity$$; end")},
		routine{name: "computed", language: "plpgsql", volatility: "v", body: []byte("begin execute 'select ' || f; end")},
	)
	for name, want := range map[string]string{"novel": "", "run": "", "quoted": "", "computed": "", "distance": "marker", "gen_salt": "marker"} {
		s := tracingSession(byMarker)
		if s.UseCurrentCatalog(c); probeOf(s, "Q insert into t select "+name+"()") != want {
			t.Errorf("%s: want the probe %q", name, want)
		}
	}
}

// TestSchemaChanges: only what may decide about probes outdates the catalog, from its execution to the end of its transaction.
func TestSchemaChanges(t *testing.T) {
	c := catalogOf(t,
		routine{name: "asked", language: "sql", volatility: "v", body: []byte("select current_query()")},
		routine{name: "watch", language: "plpgsql", volatility: "v", body: []byte("begin create trigger a after insert on t execute function asked(); end")},
	)
	for sql, want := range map[string]bool{
		"create trigger a after insert on t execute function f()":      true,
		"select; alter table t alter q set default current_query()":    true,
		"do $$ begin alter table t add q text default asked(); end $$": true,
		"alter table t set unlogged":                                   true,
		"select watch()":                                               true,
		"select asked()":                                               false,
		"create table t (i int default 1)":                             false,
		"select 'create trigger'; select":                              false,
	} {
		s := NewSession()
		s.UseCurrentCatalog(c)
		if play(s, "P s "+sql+" | S | > 1 | > Z I"); s.ChangesSchema() {
			t.Errorf("%s: it counts although it is only prepared", sql)
		}
		if play(s, "B s | E | S"); s.ChangesSchema() != want {
			t.Errorf("%s: want %t", sql, want)
		}
		if play(s, "> 2 | > C | > Z I | Q select"); s.ChangesSchema() {
			t.Errorf("%s: it counts in the next transaction", sql)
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
		if early := s.TrackBackend(packet("T | D 7 | C INSERT | T | D | C SELECT")); len(early) > 0 {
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

// TestCancelledProbe: the client gets an answer that Postgres could have given without the probe.
func TestCancelledProbe(t *testing.T) {
	const written = "Q begin | > C | > Z T | Q truncate t | > C | > Z T"
	for _, c := range []struct{ before, sends, answers, want string }{
		{written, "Q commit | Q begin", "2 | E 57014 | Z E | C ROLLBACK | Z I | C BEGIN | Z T", "57014, ZI, C BEGIN, ZT"},
		{written, "P - commit | B - | E | S", "E 57014 | Z E | 1 | 2 | C ROLLBACK | Z I", "1 , 2 , 57014, ZI"},
		{written, "P - insert | B - | E | P - commit | B - | E | S", "1 | 2 | C INSERT | 2 | E 57014 | Z E", "1 , 2 , 57014, ZE"},
		{written, "Q insert", "C INSERT | T | E 57014 | Z E", "57014, ZE"},
		{"", "Q insert", "C INSERT | T | D | C SELECT | E 57014 | Z I", "57014, ZI"},
	} {
		s := tracingSession(byXID)
		play(s, c.before)
		s.Forward(packet(c.sends))
		if got := summarize(s.TrackBackend(packet(c.answers))); got != c.want || s.Waiting() {
			t.Errorf("%s: the client gets %s, want %s", c.sends, got, c.want)
		}
	}
}

// TestLostReset: a write that waits behind Npgsql's reset is never in doubt, since the reset is sent again.
func TestLostReset(t *testing.T) {
	for _, sql := range []string{"DISCARD ALL", "SET SESSION AUTHORIZATION DEFAULT;RESET ALL;SELECT pg_advisory_unlock_all();DISCARD SEQUENCES;DISCARD TEMP"} {
		s := tracingSession(byMarker)
		reset, write := CutReset(packet("Q " + sql + " | P - insert | B - | E | S"))
		if s.Forward(reset); !s.AwaitsReset(write) || s.AwaitsReset(packet("Q select | Q begin | Q insert")) {
			t.Errorf("%s: the wrong messages wait", sql)
		}
		if v := s.ServerLost(); !slices.Equal(v.Again, reset) {
			t.Errorf("%s: the client gets %s", sql, summarize(v.Tell))
		}
	}
}

func TestFlushedResultsAreNotHeld(t *testing.T) {
	s := tracingSession(byMarker)
	s.Forward(packet("P - insert | B - | E | H | B - | E | S"))
	if got := summarize(s.TrackBackend(packet("1 | 2 | C first | 2 | C second"))); got != "1 , 2 , C first" {
		t.Errorf("before the commit, the client gets %s", got)
	}
}

// TestLabel: whatever a statement has, its label is one comment that is valid in the client's encoding.
func TestLabel(t *testing.T) {
	long := strings.Repeat("x", maxLabelBytes-1)
	for _, c := range []struct{ sql, encoding, want string }{
		{"\n a\r\nb é", "UTF8", "a  b é"},
		{"é", "SJIS", "??"},
		{"\xe9", "UTF8", "?"},
		{long + "éé", "UTF8", long + "é"},
	} {
		_, rest := cutCBytes(firstMessage(appendLabel(nil, parseMessage("P - "+c.sql), c.encoding)).body)
		if got := cString(rest); got != "-- "+c.want {
			t.Errorf("%q in %s: %q", c.sql, c.encoding, got)
		}
	}
}

func TestProbesAllocateNothing(t *testing.T) {
	s, request, response := tracingSession(byMarker), packet("Q insert into t values (1)"), packet("C INSERT | T | D | C SELECT | Z I")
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
		x := exchange{rows: [][]string{slices.Concat(strings.Fields(row), []string{"0000000B0000000000000001", "0/1000028", "on"})}}
		if got := [2]traceMethod{parseSurvey(x, false).method, parseSurvey(x, true).method}; got != want {
			t.Errorf("%s: %v, want %v", row, got, want)
		}
	}
	for sends, want := range map[string]bool{"Q select 1": false, "Q begin": true, "P - delete | S": false, "P - delete": true, "P - delete | B - | E | S": true} {
		if got := NewSession().Survey(packet(sends)) != nil; got != want {
			t.Errorf("a survey before %s: %t", sends, got)
		}
	}
}
