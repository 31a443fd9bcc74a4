// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
)

// failingDiskShell is a shell whose promises cannot be written.
type failingDiskShell struct {
	Shell
	fatal []error
}

var errDisk = errors.New("fsync: input/output error")

func (*failingDiskShell) SavePromise(cluster.Epoch) error { return errDisk }

func (s *failingDiskShell) Fatal(err error) { s.fatal = append(s.fatal, err) }

// TestPromiseThatCannotBeWritten: a promise that cannot be written ends PID 1. It is neither retried nor considered
// durable (PROTOCOL 4.9).
func TestPromiseThatCannotBeWritten(t *testing.T) {
	sh := &failingDiskShell{}
	l := NewLoop(LoopOptions{Machine: Options{Self: 1}, Shell: sh, Clock: func() time.Duration { return time.Second }})
	l.savePromise(3)
	if len(sh.fatal) != 1 || !errors.Is(sh.fatal[0], errDisk) {
		t.Errorf("fatal: %v", sh.fatal)
	}
	select {
	case e := <-l.events:
		t.Errorf("the machine receives %+v", e)
	default:
	}
}

// idleShell accepts what a loop without peers does.
type idleShell struct{ Shell }

func (idleShell) Calm(bool) {}

func (idleShell) Service(view.Service) {}

func (idleShell) Deadline(time.Duration) {}

// TestQuerySeesCurrentTime: a node is queried right after it was frozen. It reads its clock first, so it does not answer with an
// old state as if it were the present one.
func TestQuerySeesCurrentTime(t *testing.T) {
	thawed := false
	l := NewLoop(LoopOptions{Machine: Options{Self: 1}, Shell: idleShell{}, Clock: func() time.Duration {
		if !thawed {
			return time.Second
		}
		return time.Minute
	}})
	thawed = true
	go l.Run(t.Context())
	if err := l.Query(t.Context(), func(m *Machine) {
		if got := m.View().Now; got != time.Minute {
			t.Errorf("asked at 1m0s, it answers as of %s", got)
		}
	}); err != nil {
		t.Fatal(err)
	}
}

// instantShell ends each task at once.
type instantShell struct{ idleShell }

func (instantShell) Work(context.Context, Task, func(string)) (Result, error) { return Result{}, nil }

// TestEndedTasksAreForgotten: a node starts a task each second as long as it lives, so nothing may remain of a task
// that has ended.
func TestEndedTasksAreForgotten(t *testing.T) {
	l := NewLoop(LoopOptions{Machine: Options{Self: 1}, Shell: instantShell{}, Clock: func() time.Duration { return time.Second }})
	for id := range uint64(20) {
		l.start(t.Context(), Task{ID: id, Limit: time.Minute})
	}
	go l.Run(t.Context())
	deadline := time.Now().Add(10 * time.Second)
	for kept := 20; kept > 0; {
		if err := l.Query(t.Context(), func(*Machine) { kept = len(l.cancel) }); err != nil {
			t.Fatal(err)
		}
		if time.Now().After(deadline) {
			t.Fatalf("%d of 20 tasks that have ended are kept", kept)
		}
	}
}

// recordingShell only records what the loop asks for.
type recordingShell struct {
	idle     chan bool
	services chan view.Service
	sent     chan cluster.Envelope
}

func (s recordingShell) Send(_ cluster.Incarnation, env cluster.Envelope, _ bool) { s.sent <- env }

func (s recordingShell) Calm(yes bool) { s.idle <- yes }

func (s recordingShell) Service(now view.Service) { s.services <- now }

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

// TestIdleLoop: an idle loop has no timer of its own, and steps at each beat that it is given. It reports when it
// becomes busy.
func TestIdleLoop(t *testing.T) {
	primary := newPrimary(t)
	var now atomic.Int64
	now.Store(int64(primary.now))
	sh := recordingShell{idle: make(chan bool, 10), services: make(chan view.Service, 10), sent: make(chan cluster.Envelope, 1000)}
	beat := make(chan struct{})
	l := NewLoop(LoopOptions{
		Shell: sh, Beat: beat, Log: slog.New(slog.DiscardHandler), Clock: func() time.Duration { return time.Duration(now.Load()) },
	})
	l.m = primary.m
	go l.Run(t.Context())
	expect := func(want bool) {
		t.Helper()
		select {
		case yes := <-sh.idle:
			if yes != want {
				t.Fatalf("idle: %v, want %v", yes, want)
			}
		case <-time.After(10 * time.Second):
			t.Fatalf("not notified that idle is %v within 10 s", want)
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
	for _, want := range []view.Service{{Cluster: "test", Epoch: 2, Writes: true, Port: 5432}, {Cluster: "test", Epoch: 2, Port: 5432}} { // reported once, however many steps there were
		select {
		case got := <-sh.services:
			if want.Writes {
				want.Run, want.Elected = got.Run, got.Elected
			}
			if got != want {
				t.Errorf("gateways receive %+v, want %+v", got, want)
			}
		case <-time.After(10 * time.Second):
			t.Fatalf("gateways do not receive %+v within 10 s", want)
		}
	}
}
