// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"context"
	"log/slog"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
)

// recordingShell only records what the loop asks for.
type recordingShell struct {
	calm chan bool
	told chan view.Service
	sent chan cluster.Envelope
}

func (s recordingShell) Send(_ cluster.Incarnation, env cluster.Envelope, _ bool) { s.sent <- env }

func (s recordingShell) Calm(yes bool) { s.calm <- yes }

func (s recordingShell) Service(now view.Service) { s.told <- now }

func (recordingShell) Recover(*cluster.State, cluster.Response) {}

func (recordingShell) Propose(cluster.Command) {}

func (recordingShell) ProposeConf(cluster.MemberChange) {}

func (recordingShell) Transfer(cluster.Incarnation) {}

func (recordingShell) ForgetLeader(bool) {}

func (recordingShell) SavePromise(cluster.Epoch) error { return nil }

func (recordingShell) Deadline(time.Duration) {}

func (recordingShell) Answer(cluster.Response) {}

func (recordingShell) Fatal(error) {}

func (recordingShell) Work(ctx context.Context, _ Task, _ func(string)) (Result, error) {
	<-ctx.Done()
	return Result{}, ctx.Err()
}

// TestLoopAtRest: a loop at rest has no timer of its own, and steps at each beat that it is given. It says when the rest ends.
func TestLoopAtRest(t *testing.T) {
	lab := newPrimary(t)
	var now atomic.Int64
	now.Store(int64(lab.now))
	sh := recordingShell{calm: make(chan bool, 10), told: make(chan view.Service, 10), sent: make(chan cluster.Envelope, 1000)}
	beat := make(chan struct{})
	l := NewLoop(LoopOptions{
		Shell: sh, Beat: beat, Log: slog.New(slog.DiscardHandler), Clock: func() time.Duration { return time.Duration(now.Load()) },
	})
	l.m = lab.m
	go l.Run(t.Context())
	expect := func(want bool) {
		t.Helper()
		select {
		case yes := <-sh.calm:
			if yes != want {
				t.Fatalf("calm: %v, want %v", yes, want)
			}
		case <-time.After(10 * time.Second):
			t.Fatalf("not told that calm is %v within 10 s", want)
		}
	}
	expect(true)
	for len(sh.sent) > 0 {
		<-sh.sent
	}
	now.Add(int64(idleStatusInterval))
	select {
	case e := <-sh.sent:
		t.Fatalf("sent without a beat: %+v", e)
	case <-time.After(3 * Beat):
	}
	beat <- struct{}{}
	select {
	case <-sh.sent:
	case <-time.After(10 * time.Second):
		t.Fatal("nothing sent 10 s after a beat")
	}
	l.Post(Exited{Why: "a test"})
	expect(false)
	for _, want := range []view.Service{{Cluster: "test", Epoch: 2, Writes: true, Port: 5432}, {Cluster: "test", Epoch: 2, Port: 5432}} { // told once, however many steps there were
		select {
		case got := <-sh.told:
			if got != want {
				t.Errorf("gateways are told %+v, want %+v", got, want)
			}
		case <-time.After(10 * time.Second):
			t.Fatalf("gateways are not told %+v within 10 s", want)
		}
	}
}

// TestRepeatedProposal: the guard that refuses the second copy of a proposal is no reason to warn anybody.
func TestRepeatedProposal(t *testing.T) {
	l := newPrimary(t)
	for _, a := range l.step(Applied{Index: 200, State: l.st, Events: []cluster.Event{{Kind: "rejected", Detail: "change_d: another change is pending"}}}) {
		if x, ok := a.(Log); ok && x.Level > slog.LevelInfo {
			t.Errorf("%s: %s", x.Msg, x.Reason)
		}
	}
}
