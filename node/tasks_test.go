// SPDX-License-Identifier: Apache-2.0

package node

import (
	"slices"
	"testing"
	"testing/synctest"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
)

// TestOrderOfSteps: each task takes its steps in order, and stops at the first that fails.
func TestOrderOfSteps(t *testing.T) {
	synctest.Test(t, checkOrderOfSteps) // some steps fail only by a timeout
}

func checkOrderOfSteps(t *testing.T) {
	one := agent.Settings{Names: []string{"b.e2"}, K: 1}
	for _, c := range []struct {
		rule  string
		task  agent.Task
		fails string
		want  []string
	}{
		{"4.5.b: done when no process is left", agent.Task{Kind: agent.TaskKill}, "", []string{"kill", "gone"}},
		{"4.5.b: and only then", agent.Task{Kind: agent.TaskKill}, "gone", []string{"kill", "gone"}},
		{"5.7.e: admission", agent.Task{Kind: agent.TaskAdmit}, "", []string{"withdraw indexes", "check settings", "sessions gone", "open gate"}},
		{"8.6.b: stale indexes are in use", agent.Task{Kind: agent.TaskAdmit}, "withdraw indexes", []string{"withdraw indexes"}},
		{"5.7.e: settings not in force", agent.Task{Kind: agent.TaskAdmit}, "check settings", []string{"withdraw indexes", "check settings"}},
		{"5.7.e: old sessions are there", agent.Task{Kind: agent.TaskAdmit}, "sessions gone", []string{"withdraw indexes", "check settings", "sessions gone"}},
		{"4.5.c: no watchdog", agent.Task{Kind: agent.TaskPromote, Timeline: 2, Parent: 1}, "watchdog", []string{"close gate", "move foreign", "stubs"}},
		{"5.5.f: nothing foreign is promoted", agent.Task{Kind: agent.TaskPromote, Timeline: 3, Parent: 1}, "watchdog", []string{"close gate", "move foreign", "start", "stop", "stubs"}},
		{"4.5.c: no watchdog", agent.Task{Kind: agent.TaskStartPrimary, Timeline: 2}, "watchdog", nil},
		{"3.3.a", agent.Task{Kind: agent.TaskSettle, Settings: one}, "", []string{"apply", "settle"}},
		{"3.3.a", agent.Task{Kind: agent.TaskSettle, Settings: one}, "apply", []string{"apply"}},
		{"3.3.e", agent.Task{Kind: agent.TaskSettle, Settings: one, FromZero: true}, "", []string{"apply", "settle from zero"}},
		{"3.3.f", agent.Task{Kind: agent.TaskSettle, Settings: one, FromAsync: true}, "", []string{"apply", "settle from async"}},
		{"3.1.e: nobody to wait for", agent.Task{Kind: agent.TaskSettle}, "", []string{"apply", "settle without barrier"}},
		{"12.11.c", agent.Task{Kind: agent.TaskSetReadOnly, Refuse: true}, "", []string{"refuse writes"}},
		{"3.6.a: or others would wait", agent.Task{Kind: agent.TaskSetReadOnly, Refuse: true, End: cluster.SessionsWaiting}, "", []string{"refuse writes", "end sessions"}},
		{"3.6.a: not without", agent.Task{Kind: agent.TaskSetReadOnly, Refuse: true, End: cluster.SessionsWaiting}, "refuse writes", []string{"refuse writes"}},
		{"5.6.b: stubs before an answer", agent.Task{Kind: agent.TaskCheckAttach, Timeline: 4, Parent: 2}, "", []string{"stubs", "admit members", "oldest wal", "end sender"}},
		{"5.5.c: no answer to whom Postgres would refuse", agent.Task{Kind: agent.TaskCheckAttach}, "admit members", []string{"admit members"}},
		{"5.6.b: no stubs", agent.Task{Kind: agent.TaskCheckAttach, Timeline: 4, Parent: 2}, "stubs", []string{"stubs"}},
		{"5.6.b: stubs at the start", agent.Task{Kind: agent.TaskStartStandby, Timeline: 4, Parent: 2}, "", []string{"start", "stubs", "slots"}},
		{"5.5.f: own history only", agent.Task{Kind: agent.TaskSetUpstream}, "", []string{"quick wal", "order"}},
		{"5.5.f: nothing foreign", agent.Task{Kind: agent.TaskSetUpstream, Timeline: 2}, "", []string{"move foreign", "quick wal", "order"}},
		{"5.5.f: not moved", agent.Task{Kind: agent.TaskSetUpstream, Timeline: 2}, "move foreign", []string{"move foreign"}},
		{"5.5.f: it may be adopted", agent.Task{Kind: agent.TaskSetUpstream, Timeline: 3}, "", []string{"move foreign", "stop", "start", "quick wal", "order"}},
		{"5.5.i: it may be read", agent.Task{Kind: agent.TaskSetUpstream, Timeline: 5}, "", []string{"move foreign", "cut half record", "stop", "start", "quick wal", "order"}},
		{"5.5.i: not cut", agent.Task{Kind: agent.TaskSetUpstream, Timeline: 5}, "cut half record", []string{"move foreign", "cut half record"}},
		{"5.5.i: in a catch-up", agent.Task{Kind: agent.TaskSetUpstream, Timeline: 5, CatchUp: true}, "", []string{"cut half record", "stop", "start", "quick wal", "order"}},
		{"5.5.i: a promotion needs no restart", agent.Task{Kind: agent.TaskPromote, Timeline: 5, Parent: 1}, "watchdog", []string{"close gate", "move foreign", "stubs"}},
		{"5.5.i: it is not sent on", agent.Task{Kind: agent.TaskCheckAttach, Timeline: 5, Parent: 3}, "", []string{"stubs"}},
	} {
		p := &fakePG{fails: c.fails}
		_, err := newTestShell(t, p).Work(t.Context(), c.task, nil)
		if c.task.Kind == agent.TaskPromote {
			slices.Sort(p.calls) // two at once
		}
		if !slices.Equal(p.calls, c.want) || (err == nil) != (c.fails == "") {
			t.Errorf("%s: %s did %q, want %q; %v", c.rule, c.task.Kind, p.calls, c.want, err)
		}
	}
}
