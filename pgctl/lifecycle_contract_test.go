// SPDX-License-Identifier: Apache-2.0

//go:build contract

package pgctl

import (
	"context"
	"errors"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/internal/procfs"
	"github.com/pgquorum/pgquorum/pgctl/replication/discarded"
	"github.com/pgquorum/pgquorum/pgctl/replication/upstream"
	"github.com/pgquorum/pgquorum/pgformat/pgmajors"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// TestLifeOfTwoNodes is the whole path: init, clone, stream, settle, fail over, rewind, stream again.
func TestLifeOfTwoNodes(t *testing.T) {
	w := newTestCluster(t)
	a, b := w.initPrimary("a", 0xa), w.node("b", 0xb)
	t.Log(w.sql(a, "SELECT version()")[0][0])
	_, err := a.TerminateSender(w.ctx, cluster.SlotName(b.inc)) // as before each attach: the slot is there from then on
	w.must(err)
	if rows := w.sql(a, "SELECT count(*) FROM pg_replication_slots"); rows[0][0] != "1" {
		t.Fatalf("%s slots for a member that may attach: its WAL receiver would fail until there is one", rows[0][0])
	}
	d, err := a.Disk(w.ctx)
	w.must(err)
	id := d.Control.SystemID

	var last int64
	w.must(b.Clone(w.ctx, a.source(), id, func(done, _ int64) { last = done }))
	if last == 0 {
		t.Error("no progress was shown")
	}
	w.must(b.Start(w.ctx, StartSpec{Recovery: true, Settings: StandbySettings(), GateClosed: true}))
	w.follow(b, a, "b.e1")
	w.must(b.ConfirmStreaming())
	checkTLS(w, a)
	checkSlots(w, a, b)
	checkPause(w, a, b)
	checkStuckReceiver(w, a, b)

	// From no synchronous standby to one of one.
	w.must(a.Apply(w.ctx, Settings{SyncNames: []string{"b.e1"}, SyncK: 1}))
	barrier, err := a.Settle(w.ctx, SettleSpec{FromZero: true}, func(string) {})
	w.must(err)
	t.Logf("settled at %s", barrier)
	w.must(a.CheckSettings(w.ctx))
	w.sql(a, "SET synchronous_commit = on; CREATE TABLE t AS SELECT g FROM generate_series(1, 1000) g")
	w.waitFor("b replays", func() bool {
		rows, err := b.execFresh(w.ctx, "test", "SELECT count(*) FROM public.t")
		return err == nil && rows[0][0] == "1000"
	})
	checkBarrierWaits(w, a, b)
	checkCloneOfStandby(w, a, b, id)
	failOver(w, a, b, id)
}

func checkTLS(w *testCluster, a *node) {
	rows := w.sql(a, "SELECT ssl FROM pg_stat_ssl s JOIN pg_stat_replication r USING (pid)")
	if len(rows) != 1 || rows[0][0] != "t" {
		w.t.Errorf("replication is not over TLS: %v", rows)
	}
}

// checkSlots: a standby keeps WAL for the other members from where they are, never beyond its own replay (12.4).
func checkSlots(w *testCluster, a, b *node) {
	slots := []string{cluster.SlotName(a.inc), cluster.SlotName(0xc)}
	of := func(end cluster.LSN) {
		w.ensureSlots(b, cluster.SlotTarget{Inc: a.inc, Busy: true, End: end}, activeMember(0xc))
	}
	at := func(name string) cluster.LSN {
		rows, err := b.execFresh(w.ctx, "test", "SELECT restart_lsn FROM pg_replication_slots WHERE slot_name = '"+name+"'")
		if err != nil || len(rows) != 1 {
			w.t.Fatalf("slot %s on the standby: %v %v", name, rows, err)
		}
		return parseLSN(rows[0][0])
	}
	of(0)
	was, away := at(slots[0]), at(slots[1])
	w.sql(a, "CREATE TABLE filler AS SELECT repeat('x', 1000) AS x FROM generate_series(1, 40000)")
	end := parseLSN(w.sql(a, "SELECT pg_current_wal_flush_lsn()")[0][0])
	w.waitFor("b replays", func() bool {
		rows, err := b.execFresh(w.ctx, "test", "SELECT pg_last_wal_replay_lsn()")
		return err == nil && parseLSN(rows[0][0]) >= end
	})
	of(was + cluster.SegmentBytes - 1)
	if now := at(slots[0]); now != was {
		w.t.Errorf("advanced from %s to %s for less than a segment", was, now)
	}
	of(end)
	if now := at(slots[0]); now != end {
		w.t.Errorf("the slot of the primary is at %s on the standby, not at %s", now, end)
	}
	of(end + 1<<30)
	if now := at(slots[0]); now >= end+1<<30 {
		w.t.Errorf("advanced to %s, beyond what the standby has", now)
	}
	if now := at(slots[1]); now != away {
		w.t.Errorf("the slot of an absent member moved from %s to %s", away, now)
	}
	w.sql(a, "DROP TABLE filler")
}

// checkPause: a replay that was paused with nothing left to replay requests no WAL, and Status shows that; once
// resumed, it does (5.5.g).
func checkPause(w *testCluster, a, b *node) {
	wants := func(s Status) bool { return s.WantsWAL() }
	sees := func(what string, ok func(Status) bool) {
		w.t.Helper()
		w.waitFor(what, func() bool {
			s, err := b.Observe(w.ctx)
			return err == nil && ok(s)
		})
	}
	sees("b has replayed everything", wants)
	_, err := b.execFresh(w.ctx, "test", "SELECT pg_wal_replay_pause()")
	w.must(err)
	if b.major() >= pgmajors.Oldest { // 13 pauses only at the next record
		sees("the pause is seen", func(s Status) bool { return s.Paused && !s.WantsWAL() && s.Replay >= s.Receive })
	}
	_, err = b.Fence(w.ctx)
	w.must(err)
	w.must(b.SetUpstream("127.0.0.1", a.port, "b.e1"))
	_, err = b.ResumeReplay(w.ctx)
	w.must(err)
	sees("it streams again", func(s Status) bool { return !s.Paused && s.Receiver.State == "streaming" })
}

// checkCloneOfStandby: a copy of a standby follows the primary (8.5).
func checkCloneOfStandby(w *testCluster, a, b *node, id cluster.SystemID) {
	c := w.node("c", 0xc)
	w.ensureSlots(a, activeMember(b.inc), activeMember(c.inc))
	w.must(c.Clone(w.ctx, b.source(), id, nil))
	w.must(c.Start(w.ctx, StartSpec{Recovery: true, Settings: StandbySettings(), GateClosed: true}))
	w.follow(c, a, "c.e1")
	w.must(c.ConfirmStreaming())
	rows, err := c.execFresh(w.ctx, "test", "SELECT count(*) FROM public.t")
	if err != nil || rows[0][0] != "1000" {
		w.t.Errorf("the copy of a standby has %v rows: %v", rows, err)
	}
	w.must(c.Kill())
	w.must(c.Gone(w.ctx))
	w.ensureSlots(a, activeMember(b.inc))
}

// checkBarrierWaits checks the barrier: without the standby it is not acknowledged.
func checkBarrierWaits(w *testCluster, a, b *node) {
	w.must(b.Kill())
	w.must(b.Gone(w.ctx))
	ctx, cancel := context.WithTimeout(w.ctx, 400*time.Millisecond)
	defer cancel()
	if lsn, err := a.Settle(ctx, SettleSpec{}, func(string) {}); err == nil {
		w.t.Errorf("barrier at %s was acknowledged by nobody", lsn)
	}
	done := make(chan error, 1)
	go func() {
		_, err := a.Settle(w.ctx, SettleSpec{}, func(string) {})
		done <- err
	}()
	w.waitFor("the barrier is cancelled", func() bool {
		w.sql(a, "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'")
		select {
		case err := <-done:
			if err == nil || !strings.Contains(err.Error(), "barrier") {
				w.t.Errorf("a cancelled barrier counts: %v", err)
			}
			return true
		default:
			return false
		}
	})
	w.must(b.Start(w.ctx, StartSpec{Recovery: true, Settings: StandbySettings(), GateClosed: true}))
	w.follow(b, a, "b.e1")
}

func failOver(w *testCluster, a, b *node, id cluster.SystemID) {
	start := time.Now()
	w.must(a.Kill())
	w.must(a.Gone(w.ctx))
	w.t.Logf("killed and gone after %v", time.Since(start))
	end := a.Position(w.ctx)
	fenced, err := b.Fence(w.ctx)
	w.must(err)
	if !fenced.Known || !end.Known || fenced.Position != end.Position || fenced.Highest != 1 {
		w.t.Fatalf("fenced at %+v, the primary ended at %+v", fenced, end)
	}
	w.t.Logf("fenced at %v", fenced.Position)
	if r, err := b.ReceiverStatus(w.ctx); err != nil || r.State == "streaming" {
		w.t.Fatalf("receiver after the fence: %+v %v", r, err)
	}
	w.must(b.Apply(w.ctx, Settings{SyncNames: []string{"a.e2"}, SyncK: 1, Recovery: true}))
	start = time.Now()
	const T = 5 // the lower timeline IDs were assigned to other nodes
	_, err = b.Promote(w.ctx, T, fenced.Position)
	w.must(err)
	w.t.Logf("promoted in %v", time.Since(start))
	w.must(b.Apply(w.ctx, Settings{SyncNames: []string{"a.e2"}, SyncK: 1}))
	w.ensureSlots(b, activeMember(a.inc))

	// The old primary keeps writing in isolation, and so diverges.
	w.must(a.Start(w.ctx, StartSpec{Settings: StandbySettings()}))
	w.sql(a, "SET synchronous_commit = local; CREATE TABLE lost AS SELECT repeat('x', 1000) FROM generate_series(1, 5000)")
	w.must(a.Kill())
	w.must(a.Gone(w.ctx))
	w.sql(b, "SET synchronous_commit = local; CREATE TABLE won AS SELECT 1 AS x")
	w.must(b.Checkpoint(w.ctx))

	h, err := wal.ReadHistory(filepath.Join(b.opt.DataDir, "pg_wal"), T)
	w.must(err)
	nowhere := Source{Host: "127.0.0.1", Addr: "127.0.0.1", Port: 1}
	if err := a.Rewind(w.ctx, nowhere, RewindTarget{SystemID: id, Timeline: T}); err == nil {
		w.t.Error("rewound from nowhere")
	}
	if d, err := a.Disk(w.ctx); err != nil || d.Kind != Present {
		w.t.Errorf("a source that is unreachable invalidated the directory: %v %v", d.Kind, err)
	}
	w.sql(b, "SELECT pg_switch_wal()") // as the end of a base backup does: the next record will begin after a page header
	start = time.Now()
	from := b.source()
	from.Fork = discarded.Fork{LSN: h[0].Switch, Epoch: 2}
	w.must(a.Rewind(w.ctx, from, RewindTarget{SystemID: id, Timeline: T}))
	w.t.Logf("rewound in %v", time.Since(start))
	c, err := wal.ReadControl(a.opt.DataDir)
	w.must(err)
	if next := parseLSN(w.sql(b, "SELECT pg_current_wal_insert_lsn()")[0][0]); next <= c.MinRecoveryPoint {
		w.t.Errorf("the copy needs a record beyond %s, and an idle source has written none", c.MinRecoveryPoint)
	}
	started := make(chan error, 1)
	go func() {
		started <- a.Start(w.ctx, StartSpec{Recovery: true, Settings: StandbySettings(), GateClosed: true})
	}()
	w.waitFor("a has begun to start", func() bool { return a.Running() && fsinfo.HasEntry(a.dataFile("postmaster.pid")) })
	w.must(a.SetUpstream("127.0.0.1", b.port, "a.e2")) // it needs the end of that WAL
	w.must(<-started)
	w.awaitStreaming(a, b, "a.e2")
	_, err = b.Settle(w.ctx, SettleSpec{}, func(string) {})
	w.must(err)
	w.waitFor("a has what b wrote, and not what it lost", func() bool {
		rows, err := a.execFresh(w.ctx, "test", "SELECT to_regclass('public.won'), to_regclass('public.lost')")
		return err == nil && rows[0][0] != "" && rows[0][1] == ""
	})
	switchBack(w, a, b)
}

// switchBack checks that the standby receives the shutdown record of a clean stop (PROTOCOL 10.1.e).
func switchBack(w *testCluster, a, b *node) {
	start := time.Now()
	stopped, err := b.Stop(w.ctx, StopSpec{KeepSlots: []string{cluster.SlotName(a.inc)}})
	w.must(err)
	if !stopped.Clean || stopped.ShutdownEnd == 0 {
		w.t.Errorf("stopped: %+v", stopped)
	}
	w.t.Logf("stopped in %v, end %s", time.Since(start), stopped.ShutdownEnd)
	w.waitFor("a has the shutdown record", func() bool {
		s, err := a.Observe(w.ctx)
		return err == nil && s.Receive >= stopped.ShutdownEnd && s.Replay == stopped.ShutdownEnd
	})
	select {
	case e := <-a.Exits():
		w.t.Errorf("unexpected exit: %+v", e)
	default:
	}
}

// checkStuckReceiver: a WAL receiver that does not exit is killed after a while, which crashes Postgres; until then
// this node's position is unknown (5.2.b).
func checkStuckReceiver(w *testCluster, a, b *node) {
	b.fencer.killAfter = time.Second
	defer func() { b.fencer.killAfter = killAfter }()
	receivers, err := procfs.OfKind(b.Pid(), procfs.KindReceiver)
	w.must(err)
	if len(receivers) != 1 {
		w.t.Fatalf("receivers: %v", receivers)
	}
	w.must(syscall.Kill(receivers[0].PID, syscall.SIGSTOP))
	begun := time.Now()
	if _, err := b.Fence(w.ctx); !errors.Is(err, upstream.ErrReceiverAlive) {
		w.t.Fatalf("a stopped receiver is fenced: %v", err)
	}
	w.waitFor("postgres to exit with its receiver", func() bool {
		_, _ = b.Fence(w.ctx)
		return !b.Running()
	})
	if took := time.Since(begun); took < b.fencer.killAfter {
		w.t.Errorf("killed after %s", took)
	}
	<-b.Exits()
	w.must(b.Kill()) // a crashed postmaster leaves others behind
	w.must(b.Gone(w.ctx))
	if f := b.Position(w.ctx); !f.Known {
		w.t.Errorf("position after that: %+v", f)
	}
	w.must(b.Start(w.ctx, StartSpec{Recovery: true, Settings: StandbySettings(), GateClosed: true}))
	w.follow(b, a, "b.e1")
}
