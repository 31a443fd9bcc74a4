// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// harness drives one machine step by step. Nodes a, b and c have the incarnations 1, 2 and 3, and boots 1.1, 1.2 and 1.3.
type harness struct {
	t   *testing.T
	m   *Machine
	now time.Duration
	st  *cluster.State
	idx uint64
	out []Action // of the last step
	all []Action
}

var program = cluster.Program{Level: cluster.Level, Version: "test"}

func bootOf(i cluster.Incarnation) cluster.Boot { return cluster.Boot{Number: 1, ID: uint64(i)} }

// healthyState is the state of a cluster with three voters in Set and k = 1. Its primary is a, in epoch 2.
func healthyState() *cluster.State {
	set := []cluster.Incarnation{1, 2, 3}
	s := &cluster.State{
		Level: cluster.Level, ClusterID: "test", System: 7, Founder: 1, Phase: cluster.PhasePromoted, LeaseMS: 2000, HighestTL: 2,
		D:       cluster.Durability{Set: set, K: 1, Mode: cluster.ModeQuorum},
		Configs: []cluster.VoterConfig{{Index: 1, Voters: set}},
		Epochs: []cluster.EpochRecord{
			{Epoch: 1, Primary: 1, Timeline: 1, Index: 5, Promoted: true},
			{Epoch: 2, Primary: 1, Timeline: 2, Elected: cluster.Position{Timeline: 1, LSN: 0x1000}, Switch: 0x1000, Index: 9, Promoted: true},
		},
	}
	for i, n := range []cluster.NodeName{"a", "b", "c"} {
		inc := cluster.Incarnation(i + 1)
		s.Members = append(s.Members, cluster.Member{Inc: inc, Name: n, Voter: true, Boot: bootOf(inc), Program: program})
	}
	return s
}

func newHarness(t *testing.T, self cluster.Incarnation, st *cluster.State, change func(*Options)) *harness {
	opt := Options{
		Self: self, Name: cluster.NodeName('a' + byte(self) - 1), Program: program, Boot: bootOf(self), Priority: 100, Port: 5432,
		Promise: st.Epoch().Epoch, Watchdog: true, StopTimeout: time.Second, Start: time.Second,
	}
	if change != nil {
		change(&opt)
	}
	l := &harness{t: t, m: New(opt), now: time.Second, st: st, idx: 100}
	l.step(Applied{Index: l.idx, State: st})
	l.step(RaftChanged{Term: 1, Leader: 1})
	for _, mb := range st.Members {
		if mb.Inc != self {
			l.step(LinkUp{Inc: mb.Inc, Name: mb.Name, Boot: mb.Boot, Out: true, Host: string(mb.Name)})
			l.step(LinkUp{Inc: mb.Inc, Name: mb.Name, Boot: mb.Boot})
		}
	}
	return l
}

// step gives the machine an event, one millisecond after the last one.
func (l *harness) step(e Event) []Action {
	l.now += time.Millisecond
	l.out = l.m.Step(l.now, e)
	l.all = append(l.all, l.out...)
	return l.out
}

// apply commits a command to the log.
func (l *harness) apply(c cluster.Command) {
	l.t.Helper()
	l.idx++
	s, ev := cluster.Apply(l.st, l.idx, c)
	if ev[0].Kind == "rejected" {
		l.t.Fatalf("%v", ev)
	}
	l.st = s
	l.step(Applied{Index: l.idx, State: s, Events: ev})
}

// receive delivers a message from a peer.
func (l *harness) receive(i cluster.Incarnation, env cluster.Envelope) []Action {
	return l.step(Received{From: i, Boot: bootOf(i), Env: env})
}

// latestTask is the latest task of a kind; nil: none was started.
func (l *harness) latestTask(k TaskKind) *Task {
	for i := len(l.all) - 1; i >= 0; i-- {
		if r, ok := l.all[i].(Run); ok && r.Task.Kind == k {
			return &r.Task
		}
	}
	return nil
}

// finishTask ends the latest task of a kind with a result.
func (l *harness) finishTask(k TaskKind, r Result) []Action {
	l.t.Helper()
	t := l.latestTask(k)
	if t == nil {
		l.t.Fatalf("no task %s was started; rule %s: %s", k, l.m.rule, l.m.decision.Why)
	}
	return l.step(Done{ID: t.ID, Result: r})
}

// sent lists the messages to a peer in the last step for which want is true.
func (l *harness) sent(to cluster.Incarnation, want func(cluster.Envelope) bool) []cluster.Envelope {
	var got []cluster.Envelope
	for _, a := range l.out {
		if s, ok := a.(Send); ok && s.To == to && want(s.Env) {
			got = append(got, s.Env)
		}
	}
	return got
}

func (l *harness) beginElection(c cluster.Cause) {
	l.apply(cluster.Command{BeginElection: &cluster.BeginElection{Epoch: l.st.Epoch().Epoch + 1, Cause: c, Rule: "F350"}})
}
