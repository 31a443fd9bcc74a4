// SPDX-License-Identifier: Apache-2.0

//go:build contract

package pgctl

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/proc"
	"github.com/pgquorum/pgquorum/internal/procfs"
)

func TestStartThatFails(t *testing.T) {
	w := newTestCluster(t)
	n := w.initPrimary("n", 0xf)
	if s, err := n.Stop(w.ctx, StopSpec{}); err != nil || !s.Clean {
		t.Fatalf("stopped %+v, %v", s, err)
	}
	n.config.Args.Keep = append(n.config.Args.Keep, "-c", "no_such_thing=1") // in a file, it would be taken back
	err := n.Start(w.ctx, StartSpec{})
	if end, ok := errors.AsType[Exit](err); !ok || end.Status.Code != 1 || n.Running() {
		t.Errorf("start: %v", err)
	}
	if len(n.Exits()) != 0 {
		t.Error("the exit was reported twice")
	}
}

// killBeforeStart kills everything in the moment before a process is started.
type killBeforeStart struct {
	Children
	kill func() error
}

func (k *killBeforeStart) Start(s proc.Spec) (*proc.Child, error) {
	if err := k.kill(); err != nil {
		return nil, err
	}
	return k.Children.Start(s)
}

// TestNothingStartsAfterKill: a fence promises that no Postgres is left here. A start that it overtook must not break
// that promise.
func TestNothingStartsAfterKill(t *testing.T) {
	w := newTestCluster(t)
	n := w.initPrimary("n", 0xf)
	_, err := n.Stop(w.ctx, StopSpec{})
	w.must(err)
	cancelled, cancel := context.WithCancel(w.ctx)
	cancel()
	w.must(n.Kill())
	if err := n.Start(cancelled, StartSpec{}); !errors.Is(err, context.Canceled) || n.Running() {
		t.Errorf("start that was cancelled before the kill: %v, running %v", err, n.Running())
	}
	all := n.opt.Children
	n.opt.Children = &killBeforeStart{Children: all, kill: n.Kill}
	if err := n.Start(w.ctx, StartSpec{}); !errors.Is(err, proc.ErrKilled) {
		t.Errorf("start that a kill overtook: %v", err)
	}
	w.waitFor("it is gone", func() bool { return !n.Running() })
	n.opt.Children = all
	w.must(n.Start(w.ctx, StartSpec{}))
}

// TestContractStartWithoutWAL: a start that needs WAL fails if the upstream sends none. Then the node asks its upstream
// again, and learns why.
func TestContractStartWithoutWAL(t *testing.T) {
	w := newTestCluster(t)
	a, b, _ := w.primaryAndTwoStandbys()
	c := w.connectAs(a, "postgres", "postgres", "")
	w.exec(c, "BEGIN")
	for i := range 70 { // see TestContractManySubtransactions
		w.exec(c, fmt.Sprintf("SAVEPOINT s%d; INSERT INTO t VALUES (%d)", i, i))
	}
	w.must(errors.Join(b.Kill(), b.Gone(w.ctx), b.Clone(w.ctx, a.source(), 0, nil)))
	w.sql(a, "SELECT pg_drop_replication_slot('"+cluster.SlotName(b.inc)+"')") // from now on every WAL receiver is refused

	ctx, cancel := context.WithTimeout(w.ctx, time.Minute)
	defer cancel()
	started := make(chan error, 1)
	go func() { started <- b.Start(ctx, StartSpec{Recovery: true, Settings: StandbySettings()}) }()
	w.waitFor("b wants WAL", func() bool {
		receivers, _ := procfs.OfKind(b.Pid(), procfs.KindReceiver)
		return len(receivers) > 0
	})
	w.must(b.SetUpstream("127.0.0.1", a.port, "b.e1"))
	if err := <-started; !errors.Is(err, ErrNeedsWAL) {
		t.Fatalf("Start returned %v", err)
	}
}

// TestContractManySubtransactions: while a transaction with more than 64 subtransactions is open, a standby started
// after it began accepts no connections. It needs WAL of its primary, or a promotion.
func TestContractManySubtransactions(t *testing.T) {
	w := newTestCluster(t)
	a, b := w.initPrimary("a", 0xa), w.node("b", 0xb)
	w.sql(a, "CREATE TABLE t (x int)")
	w.ensureSlots(a, activeMember(b.inc))
	w.must(b.Clone(w.ctx, a.source(), 0, nil))
	w.must(b.Start(w.ctx, StartSpec{Recovery: true, Settings: StandbySettings()}))
	w.follow(b, a, "b.e1")
	c := w.connectAs(a, "postgres", "postgres", "")
	w.exec(c, "BEGIN")
	for i := range 70 {
		w.exec(c, fmt.Sprintf("SAVEPOINT s%d; INSERT INTO t VALUES (%d)", i, i))
	}
	w.must(a.Checkpoint(w.ctx))
	end := parseLSN(w.sql(a, "SELECT pg_current_wal_flush_lsn()")[0][0])
	w.waitFor("b has replayed the checkpoint", func() bool {
		s, err := b.Observe(w.ctx)
		return err == nil && s.Replay >= end
	})
	w.must(b.Checkpoint(w.ctx))
	_, err := b.Stop(w.ctx, StopSpec{Timeout: 10 * time.Second})
	w.must(err)
	down := b.Position(w.ctx)
	if err := b.Start(w.ctx, StartSpec{Recovery: true, Settings: StandbySettings()}); !errors.Is(err, ErrNeedsWAL) {
		t.Fatalf("Start returned %v", err)
	}
	w.must(errors.Join(b.Kill(), b.Gone(w.ctx), a.Kill(), a.Gone(w.ctx)))
	w.must(b.Start(w.ctx, StartSpec{Recovery: true, Settings: StandbySettings(), Elected: true}))
	up, err := b.Fence(w.ctx)
	if err != nil || !up.Known || up.Position != down.Position {
		t.Fatalf("up at %+v, was down at %+v: %v", up, down, err)
	}
	w.must(b.CloseGateFor(w.ctx, StandbySettings()))
	if p, err := b.Promote(w.ctx, 3, up.Position); err != nil || p.Switch != up.Position.LSN {
		t.Fatalf("promoted: %+v, %v", p, err)
	}
	if _, err := pgconn.Connect(w.ctx, fmt.Sprintf("host=127.0.0.1 port=%d user=postgres dbname=postgres sslmode=disable", b.port)); sqlState(err) != "28000" {
		t.Errorf("before the gate is open a client gets %v", err)
	}
	w.must(b.OpenGate(w.ctx))
	if n := w.sql(b, "SELECT count(*) FROM t")[0][0]; n != "0" {
		t.Errorf("%s rows of a transaction that was open", n)
	}
}
