// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// TestRecoverRefuses: a node continues alone only if every reachable node reports its position, and none has more WAL
// (PROTOCOL 9.10).
func TestRecoverRefuses(t *testing.T) {
	mine := cluster.Position{Timeline: 2, LSN: 0x3000}
	for _, c := range []struct {
		name, want string
		status     *cluster.Status
	}{
		{"another has newer commits", "c is reachable too, and has newer commits", &cluster.Status{Epoch: 2, Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x3001}}},
		{"another does not know", "c is reachable too, and does not report", &cluster.Status{Epoch: 2}},
		{"another has the same", "", &cluster.Status{Epoch: 2, Known: true, Position: mine}},
	} {
		st := healthyState()
		for i, n := range []cluster.NodeName{"d", "e"} { // two of five are left
			inc := cluster.Incarnation(i + 4)
			st.Members = append(st.Members, cluster.Member{Inc: inc, Name: n, Voter: true, Boot: bootOf(inc), Program: program})
			st.Configs[0].Voters = append(st.Configs[0].Voters, inc)
		}
		l := newHarness(t, 2, st, nil)
		for _, inc := range []cluster.Incarnation{1, 4, 5} {
			l.step(LinkDown{Inc: inc, Boot: bootOf(inc), Out: true})
			l.step(LinkDown{Inc: inc, Boot: bootOf(inc)})
		}
		l.step(RaftChanged{Term: 2})
		l.finishTask(TaskInspect, Result{Disk: cluster.DiskPresent, System: 7, DiskTL: 2, HighestTL: 2, Known: true, Position: mine})
		l.receive(3, cluster.Envelope{Status: c.status})
		l.step(Requested{Request: cluster.Request{ID: 1, Op: cluster.OpRecover, Old: "test"}})
		var recovered bool
		for _, a := range l.all {
			if _, ok := a.(Recover); ok {
				recovered = true
			}
		}
		if recovered != (c.want == "") || !recovered && !strings.HasPrefix(l.answers()[0].Msg, c.want) {
			t.Errorf("%s: recovers: %v, answers %+v", c.name, recovered, l.answers())
		}
	}
}

// TestRecoverBesideAReadReplica: a read replica cannot continue alone, so the operator is not sent there, but is warned
// of its commits (PROTOCOL 9.10).
func TestRecoverBesideAReadReplica(t *testing.T) {
	st := healthyState()
	st.Members = append(st.Members, cluster.Member{Inc: 4, Name: "d", Learner: true, Boot: bootOf(4), Program: program})
	l := newHarness(t, 2, st, nil)
	for _, inc := range []cluster.Incarnation{1, 3} {
		l.step(LinkDown{Inc: inc, Boot: bootOf(inc), Out: true})
		l.step(LinkDown{Inc: inc, Boot: bootOf(inc)})
	}
	l.step(RaftChanged{Term: 2})
	l.finishTask(TaskInspect, Result{Disk: cluster.DiskPresent, System: 7, DiskTL: 2, HighestTL: 2, Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x3000}})
	l.receive(4, cluster.Envelope{Status: &cluster.Status{Epoch: 2, Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x3001}}})
	l.step(Requested{Request: cluster.Request{ID: 1, Op: cluster.OpRecover}})
	if got := l.answers()[0]; !got.OK || !strings.Contains(got.Msg, "The read replica d may have newer commits") {
		t.Errorf("%+v", got)
	}
}

// TestRecoverBesideAnotherCluster: a node with a volume from elsewhere, or an old one, does not continue alone while
// the others answer. Once they are gone, it may (PROTOCOL 9.10).
func TestRecoverBesideAnotherCluster(t *testing.T) {
	for m, want := range map[cluster.Mismatch]string{
		cluster.OtherCluster: "this volume is from another cluster than those of a and c. Give b its own volume back, or move that one aside; nothing was done",
		cluster.StaleSelf:    "this volume was rolled back or copied: a and c know of a later start of b. Move the volume of b aside: the node will be cloned; nothing was done",
	} {
		l := newHarness(t, 2, healthyState(), nil)
		for _, inc := range []cluster.Incarnation{1, 3} {
			l.step(LinkDown{Inc: inc, Boot: bootOf(inc), Out: true})
			l.step(LinkDown{Inc: inc, Boot: bootOf(inc)})
		}
		l.step(RaftChanged{Term: 2})
		l.finishTask(TaskInspect, Result{Disk: cluster.DiskPresent, System: 7, DiskTL: 2, HighestTL: 2, Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x3000}})
		recover := func(mismatch cluster.Mismatch) cluster.Response {
			l.step(Mismatched{Name: "a", Mismatch: mismatch})
			l.step(Mismatched{Name: "c", Mismatch: mismatch})
			l.all = nil
			l.step(Requested{Request: cluster.Request{ID: 1, Op: cluster.OpRecover}})
			return l.answers()[0]
		}
		if r := recover(m); r.OK || r.Msg != want {
			t.Errorf("%s: %+v", m, r)
		}
		if r := recover(""); !r.OK || !strings.HasPrefix(r.Msg, "If you have backups, check them first") {
			t.Errorf("%s, and the others are gone: %+v", m, r)
		}
	}
}

// TestRecoverTwice: the second of two requests is answered too.
func TestRecoverTwice(t *testing.T) {
	l := newHarness(t, 2, healthyState(), nil)
	for id := range uint64(2) {
		l.step(Requested{Request: cluster.Request{ID: id + 1, Op: cluster.OpRecover}})
	}
	l.now += requestTimeout + time.Second
	l.step(Tick{})
	if a := l.answers(); len(a) != 2 {
		t.Errorf("it answers %+v", a)
	}
}

// TestRecoverElsewhere: a request from another node is refused.
func TestRecoverElsewhere(t *testing.T) {
	l := newHarness(t, 2, healthyState(), nil)
	l.step(RaftChanged{Term: 2})
	l.receive(1, cluster.Envelope{Request: &cluster.Request{ID: 1, Op: cluster.OpRecover, Old: "test"}})
	l.now += requestTimeout + time.Second
	l.step(Tick{})
	if e := l.sent(1, func(e cluster.Envelope) bool { return e.Response != nil && !e.Response.OK }); len(e) != 1 {
		t.Errorf("it answers %+v", e)
	}
}
