// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"slices"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// harness drives one machine step by step. Nodes a, b and c have the incarnations 1, 2 and 3, and boots 1.1, 1.2 and
// 1.3.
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
	for _, v := range slices.Backward(l.all) {
		if r, ok := v.(Run); ok && r.Task.Kind == k {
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
		l.t.Fatalf("no task %s was started; rule %s: %s", k, l.m.decision.rule, l.m.decision.Why)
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

// newStandby is the standby b, which streams from a.
func newStandby(t *testing.T) *harness {
	t.Helper()
	l := newHarness(t, 2, healthyState(), nil)
	l.followA()
	return l
}

// followA starts Postgres, and has it stream from a.
func (l *harness) followA() {
	l.t.Helper()
	l.finishTask(TaskInspect, Result{Disk: cluster.DiskPresent, System: 7, DiskTL: 2, HighestTL: 2, Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x3000}})
	l.finishTask(TaskStartStandby, Result{})
	l.receive(1, cluster.Envelope{AttachOK: &cluster.AttachOK{Epoch: 2, Timeline: 2, Port: 5432, App: "b.e2"}})
	l.finishTask(TaskSetUpstream, Result{})
	l.step(Observed{PG: Facts{Running: true, Streaming: true, Position: cluster.Position{Timeline: 2, LSN: 0x3000}}})
}

// latestTaskID is the id of the latest task.
func (l *harness) latestTaskID() uint64 {
	for _, a := range slices.Backward(l.all) {
		if r, ok := a.(Run); ok {
			return r.Task.ID
		}
	}
	return 0
}

// newStreamingNode is node self in a healthy cluster whose primary, a, streams to the others.
func newStreamingNode(t *testing.T, self cluster.Incarnation, change func(*cluster.State)) *harness {
	st := healthyState()
	if change != nil {
		change(st)
	}
	l := newHarness(t, self, st, nil)
	l.receiveStatuses()
	return l
}

// receiveStatuses brings the status of every node that is linked.
func (l *harness) receiveStatuses() {
	p := cluster.Status{Role: cluster.RoleServing, Epoch: 2, Serving: true, Port: 5432}
	for _, mb := range l.st.Members[1:] {
		p.Senders = append(p.Senders, cluster.Sender{App: cluster.SyncName(mb.Name, mb.Inc, 2), State: "streaming"})
	}
	for _, mb := range l.st.Members {
		if q := l.m.peers.get(mb.Inc); q != nil && q.linked() {
			s := cluster.Status{Role: cluster.RoleFollowing, Epoch: 2, Streaming: true}
			if mb.Inc == 1 {
				s = p
			}
			l.receive(mb.Inc, cluster.Envelope{Status: &s})
		}
	}
}

// request makes a request, and returns the answer; empty: it is being carried out.
func (l *harness) request(op cluster.Op, name cluster.NodeName) string {
	l.all = nil
	l.step(Requested{Request: cluster.Request{ID: 1, Op: op, Target: name}})
	for _, a := range l.answers() {
		return a.Msg
	}
	return ""
}

// answers lists the answers to operators so far.
func (l *harness) answers() (list []cluster.Response) {
	for _, a := range l.all {
		if x, ok := a.(Answer); ok {
			list = append(list, x.Response)
		}
	}
	return list
}

// proposed is the latest matching proposal.
func (l *harness) proposed(fits func(cluster.Command) bool) *cluster.Command {
	for _, v := range slices.Backward(l.all) {
		if p, ok := v.(Propose); ok && fits(p.Command) {
			return &p.Command
		}
	}
	return nil
}

// newPrimary is the primary a, which serves while b and c stream.
func newPrimary(t *testing.T) *harness {
	t.Helper()
	return startPrimary(t, newHarness(t, 1, healthyState(), func(o *Options) { o.LastServed = true }))
}

func startPrimary(t *testing.T, l *harness) *harness {
	t.Helper()
	l.finishTask(TaskInspect, Result{
		Disk: cluster.DiskPresent, System: 7, DiskTL: 2, HighestTL: 2, Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x3000},
	})
	l.grantLeases()
	l.finishTask(TaskStartPrimary, Result{Flush: 0x3100})
	for _, i := range []cluster.Incarnation{2, 3} {
		l.receive(i, cluster.Envelope{Flushed: &cluster.Flushed{Epoch: 2, Timeline: 2, LSN: 0x3100}})
		l.receive(i, cluster.Envelope{Status: &cluster.Status{Role: cluster.RoleFollowing, Epoch: 2, Eligible: true, Streaming: true, Known: true}})
	}
	if l.m.Service().Writes {
		t.Fatal("gateways route clients to a primary that does not admit them yet")
	}
	l.finishTask(TaskAdmit, Result{})
	if !l.m.node.serving {
		t.Fatalf("not serving: rule %s %s", l.m.decision.rule, l.m.decision.Why)
	}
	return l
}

// grantLeases answers each request for a lease so far.
func (l *harness) grantLeases() {
	for _, a := range l.all {
		if s, ok := a.(Send); ok && s.Env.Renew != nil {
			g := cluster.Grant(*s.Env.Renew)
			l.receive(s.To, cluster.Envelope{Grant: &g})
		}
	}
}

// observeSenders makes Postgres report that it streams to these nodes.
func (l *harness) observeSenders(to ...cluster.Incarnation) {
	f := Facts{Running: true, ReadWrite: true, Position: cluster.Position{Timeline: 2, LSN: 0x3100}}
	for _, i := range to {
		f.Senders = append(f.Senders, cluster.Sender{App: cluster.SyncName(l.st.NameOf(i), i, 2), Flush: 0x3100, State: "streaming"})
	}
	l.step(Observed{PG: f})
}
