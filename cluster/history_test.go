// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"slices"
	"strings"
	"testing"
)

// TestHistoryRecordsEachChange checks what the history keeps about a change of primary: the cause, the rules, how the
// old lease ended, the elected position, the timeline and the timings (I10).
func TestHistoryRecordsEachChange(t *testing.T) {
	s := baseState()
	index := uint64(100)
	apply := func(c Command) {
		t.Helper()
		index++
		next, ev := Apply(s, index, c)
		if ev[0].Kind == "rejected" {
			t.Fatal(ev)
		}
		s = next
	}
	at := Position{2, 0x3000}
	apply(Command{BeginElection: &BeginElection{Epoch: 3, Cause: CauseEvidence, Rule: "F340", Detail: "every reachable voter saw it die"}})
	var reports []Report
	for _, i := range incs([]string{"b", "c"}) {
		reports = append(reports, Report{
			Inc: i, Boot: boot(i), Election: index, Promise: 3, Known: true, Position: at, HighestTL: 2, Eligible: true,
			Evidence: &Evidence{Inc: inc("a"), Boot: boot(inc("a"))},
		})
	}
	apply(Command{Elect: &Elect{Epoch: 3, Election: index, Candidate: inc("b"), Reports: reports, Wait: WaitEvidence, Rule: "F250"}})
	apply(Command{Promoted: &Promoted{Epoch: 3, From: inc("b"), Timeline: s.Epoch().Timeline, Switch: at.LSN}})
	apply(Command{Admitted: &Admitted{Epoch: 3, From: inc("b"), Timings: []NamedDuration{{"promote", 12}}}})
	if len(s.History) != 4 {
		t.Fatalf("%+v", s.History)
	}
	for i, want := range []struct {
		what string
		rule RuleID
		text []string
	}{
		{"begin_election", "F340", []string{"evidence: every reachable voter saw it die"}},
		{"elect", "F250", []string{"b leads epoch 3", "2:0/3000", "timeline 4", "(evidence)"}},
		{"promoted", "", []string{"b on timeline 4"}},
		{"admitted", "", nil},
	} {
		d := s.History[i]
		if d.What != want.what || d.Rule != want.rule || d.Epoch != 3 || d.Index != 101+uint64(i) {
			t.Errorf("%+v, want %+v", d, want)
		}
		for _, text := range want.text {
			if !strings.Contains(d.Detail, text) {
				t.Errorf("%s: %q does not say %q", d.What, d.Detail, text)
			}
		}
	}
	s.Members = slices.DeleteFunc(slices.Clone(s.Members), func(m Member) bool { return m.Name == "b" }) // its volume is replaced
	if name := s.PrimaryOf(s.Epoch()); name != "b" {
		t.Errorf("the primary was called %q", name)
	}
	if got := s.History[3].Timings; !slices.Equal(got, []NamedDuration{{"promote", 12}}) {
		t.Errorf("timings %v", got)
	}
}

// TestWhyElected: the history shows the old primary's own reason, where that is more specific than the cause.
func TestWhyElected(t *testing.T) {
	for _, c := range []struct {
		cause        Cause
		reason, want string
	}{
		{CauseSwitchover, HandedOver + "its disk was nearly full", "pg2 handed over: its disk was nearly full"},
		{CausePgDown, StartedAgain + "the host was rebooted", "pg2 was started again: the host was rebooted"},
		{CausePgDown, LostLease, "pg2 had lost the majority, or was overloaded"},
		{CausePgDown, OutOfMemory, "pg2 ran " + OutOfMemory},
		{CausePgDown, "postgres is down", "Postgres exited on pg2"},
	} {
		s := State{History: []DecisionRecord{{Epoch: 2, What: "begin_election", Detail: string(c.cause) + ": pg2: " + c.reason}}}
		if got := s.WhyElected(2, c.cause, "pg2"); got != c.want {
			t.Errorf("%q, not %q", got, c.want)
		}
		want := map[Cause]string{CauseSwitchover: "pg2 handed over", CausePgDown: "Postgres was down on pg2"}[c.cause]
		if got := s.WhyElected(3, c.cause, "pg2"); got != want {
			t.Errorf("of an epoch whose reason is forgotten: %q", got)
		}
	}
}

// TestCauseDescribe: operators read a sentence about an election's cause, not its enum value.
func TestCauseDescribe(t *testing.T) {
	for _, c := range []Cause{
		CauseLeaseLapsed, CausePgDown, CauseEvidence, CauseOperator, CauseSwitchover, CauseNoProgress, CauseTimeout, CauseRecovery, CauseUpgrade, CauseRestore, CauseUndoRestore, CauseUndo,
	} {
		if why := c.Describe("pg1"); why == string(c) || !strings.Contains(why, " ") {
			t.Errorf("%s: %q", c, why)
		}
	}
}
