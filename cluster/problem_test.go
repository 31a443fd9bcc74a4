// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"strings"
	"testing"
)

func TestProblemText(t *testing.T) {
	for _, c := range []struct{ text, remedy, whole, public string }{
		{"it is full", "", "it is full", "it is full"},
		{"it is full", "free some", "it is full: free some", "it is full: free some"},
		{"it is full", "Free some", "it is full. Free some", "it is full. Free some"},
		{"exited: ERROR: hunter2: FATAL: x", "fix it", "exited: ERROR: hunter2: FATAL: x; fix it", "exited: fix it"},
		{"exited: PANIC:  hunter2", "", "exited: PANIC:  hunter2", "exited: `pgquorum status` shows"},
		{"rules apply, if there were any: hunter2", "", "rules apply, if there were any: hunter2", "rules apply, if there were any: `pgquorum"},
	} {
		p := NewProblem("code", SeverityError, c.text, c.remedy)
		if public := p.Public().String(); p.String() != c.whole || !strings.HasPrefix(public, c.public) || strings.Contains(public, "hunter2") {
			t.Errorf("%q gives %q, and in public %q", c.text, p, public)
		}
	}
}

func TestTroubleIsFirstSeriousProblem(t *testing.T) {
	var l Problems
	l.Add("absent", SeverityError, "", "a remedy")
	if l.Add("mild", SeverityWarning, "mild", ""); l.Trouble().String() != "" {
		t.Errorf("the trouble of %v is %q", l, l.Trouble())
	}
	l.Add("cause", SeverityError, "cause", "")
	if l.Add("effect", SeverityCritical, "effect", ""); l.Trouble().Code != "cause" {
		t.Errorf("the trouble of %v is %q", l, l.Trouble())
	}
}

func TestProblemsSelect(t *testing.T) {
	all := Problems{{Code: "full", Node: "a"}, {Code: "full", Node: "b"}, {Code: "paused"}}
	all.Advise("paused", "pgquorum resume")
	if got := all.On(""); len(got) != 1 || got[0].Command != "pgquorum resume" {
		t.Errorf("of the cluster: %+v", got)
	}
	if got := all.With("full"); len(got) != 2 || got[0].Node != "a" || got[0].Command != "" {
		t.Errorf("by code: %+v", got)
	}
}

func TestBriefKeepsQuote(t *testing.T) {
	const text = "postgres exited: FATAL:  no directory"
	if got := NewProblem("any", SeverityError, text, "").Brief(); got != text {
		t.Errorf("got %q", got)
	}
}
