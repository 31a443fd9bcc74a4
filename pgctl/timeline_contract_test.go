// SPDX-License-Identifier: Apache-2.0

//go:build contract

package pgctl

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/pgformat/guc"
	"github.com/pgquorum/pgquorum/pgformat/wal"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// writePartialRecord has a primary write a record whose last page is not flushed. The WAL writer flushes whole pages
// only, unless a commit or the background writer asks for more.
func (w *testCluster) writePartialRecord(n *node, size uint64) {
	w.t.Helper()
	writer := int(parseUint(w.sql(n, "SELECT pid FROM pg_stat_activity WHERE backend_type = 'background writer'")[0][0]))
	w.must(syscall.Kill(writer, syscall.SIGSTOP))
	w.t.Cleanup(func() { _ = syscall.Kill(writer, syscall.SIGCONT) })
	w.sql(n, fmt.Sprintf("BEGIN; SELECT pg_logical_emit_message(false, 'test', repeat('x', %d)); ROLLBACK", size))
}

// TestContractPartialRecord: a stream may end in the middle of a record. Then replay stays behind what was received,
// and yet it wants WAL. Only a standby that reports this attaches to its upstream again (PROTOCOL 5.5.c).
func TestContractPartialRecord(t *testing.T) {
	w := newTestCluster(t)
	a, b := w.initPrimary("a", 0xa), w.node("b", 0xb)
	w.ensureSlots(a, activeMember(b.inc))
	w.must(b.Clone(w.ctx, a.source(), 0, nil))
	w.must(b.Start(w.ctx, StartSpec{Recovery: true, Settings: StandbySettings()}))
	w.follow(b, a, "b.e1")
	const size = 100000
	observe := func() Status {
		s, err := b.Observe(w.ctx)
		w.must(err)
		return s
	}
	was := observe().Receive
	w.writePartialRecord(a, size)
	w.waitFor("most of the record has come", func() bool { return observe().Receive > was+size/2 })
	_, err := b.Fence(w.ctx)
	w.must(err)
	if s := observe(); s.Backlog < size/2 {
		t.Fatalf("the stream did not end in the record: %+v", s)
	}
	w.waitFor("replay wants WAL", func() bool { return observe().WantsWAL() })
}

// TestContractCloneLacksHistory: a clone has the history file of its own timeline, and no older one. So a standby on an
// older timeline cannot follow it, wherever its WAL ends. OldestWAL reports that (PROTOCOL 5.5.c).
func TestContractCloneLacksHistory(t *testing.T) {
	w := newTestCluster(t)
	_, b, late := w.primaryAndTwoStandbys()
	clone := w.node("clone", 0xd)
	end, err := late.Fence(w.ctx)
	w.must(err)
	elected, err := b.Fence(w.ctx)
	w.must(err)
	const timeline = 3
	_, err = b.Promote(w.ctx, timeline, elected.Position)
	w.must(err)
	w.ensureSlots(b, activeMember(clone.inc))
	w.must(clone.Clone(w.ctx, b.source(), 0, nil))
	w.must(clone.Start(w.ctx, StartSpec{Recovery: true, Settings: StandbySettings()}))
	for n, reaches := range map[*node]bool{b: true, clone: false} {
		oldest, err := n.OldestWAL()
		if err != nil || (oldest.Timeline <= end.Position.Timeline) != reaches || oldest.Timeline > timeline {
			t.Errorf("%s: oldest %s, for a standby at %s: %v", n.name, oldest, end.Position, err)
		}
	}
	w.ensureSlots(clone, activeMember(late.inc))
	w.must(late.SetUpstream("127.0.0.1", clone.port, "late.e2"))
	w.waitFor("its receiver misses a history file", func() bool {
		text, err := os.ReadFile(filepath.Join(w.dir, late.name, "log"))
		return err == nil && strings.Contains(string(text), "could not receive timeline history file")
	})
}

// TestContractRenamedSegment: with archive_mode=on Postgres would rename the last segment of the timeline that a
// promotion leaves. After two promotions within one segment, a standby that was down needs that file.
func TestContractRenamedSegment(t *testing.T) {
	w := newTestCluster(t)
	a, b, late := w.primaryAndTwoStandbys()
	restart := func(n *node) cluster.Position { // by a kill: a shutdown would switch to the next segment
		w.must(errors.Join(n.Kill(), n.Gone(w.ctx)))
		end := n.Position(w.ctx)
		w.must(n.Start(w.ctx, StartSpec{Recovery: true, Settings: StandbySettings()}))
		return end.Position
	}
	away := restart(late)
	w.sql(a, "INSERT INTO t VALUES (1)")
	w.awaitReceived(b, parseLSN(w.sql(a, "SELECT pg_current_wal_flush_lsn()")[0][0]))
	b.config.Args.Keep = append(b.config.Args.Keep, "-c", "archive_mode=on", "-c", "archive_command=true")
	for _, timeline := range []cluster.Timeline{2, 3} {
		elected := restart(b)
		w.ensureSlots(b, activeMember(late.inc))
		_, err := b.Promote(w.ctx, timeline, elected)
		w.must(err)
		w.must(b.Checkpoint(w.ctx))
	}
	if oldest, err := b.OldestWAL(); err != nil || oldest.Timeline > away.Timeline || oldest.LSN > away.LSN {
		t.Fatalf("a standby at %s cannot follow: WAL is retained from %s: %v", away, oldest, err)
	}
	w.follow(late, b, "late.e3")
	w.waitFor("it has replayed the last timeline", func() bool {
		s, err := late.Observe(w.ctx)
		return err == nil && s.Receiver.Timeline == 3 && s.Replay >= parseLSN(w.sql(b, "SELECT checkpoint_lsn FROM pg_control_checkpoint()")[0][0])
	})
}

// primaryAndTwoStandbys starts a primary with a table t, and two standbys that stream from it.
func (w *testCluster) primaryAndTwoStandbys() (a, b, c *node) {
	w.t.Helper()
	a, b, c = w.initPrimary("a", 0xa), w.node("b", 0xb), w.node("c", 0xc)
	w.sql(a, "CREATE TABLE t (x int)")
	w.ensureSlots(a, activeMember(b.inc), activeMember(c.inc))
	for _, n := range []*node{b, c} {
		w.must(n.Clone(w.ctx, a.source(), 0, nil))
		w.must(n.Start(w.ctx, StartSpec{Recovery: true, Settings: StandbySettings()}))
		w.follow(n, a, n.name+".e1")
	}
	return a, b, c
}

// awaitReceived waits until a standby has the WAL up to at.
func (w *testCluster) awaitReceived(n *node, at cluster.LSN) {
	w.t.Helper()
	w.waitFor(n.name+" has received "+at.String(), func() bool {
		s, err := n.Observe(w.ctx)
		return err == nil && s.Receive >= at
	})
}

// TestContractPartialRecordAtFork: the stream of the last primary ends with a segment, in the middle of a record. Once
// that record is zeroed, a standby gets the first commit of the next timeline (PROTOCOL 5.5.i).
func TestContractPartialRecordAtFork(t *testing.T) {
	w := newTestCluster(t)
	a, b, c := w.primaryAndTwoStandbys()
	w.sql(a, "INSERT INTO t VALUES (0)")
	at := parseLSN(w.sql(a, "SELECT pg_current_wal_insert_lsn()")[0][0])
	rest := uint64(cluster.SegmentBytes - at%cluster.SegmentBytes)
	w.writePartialRecord(a, rest-rest/8192*24+1000) // 24 bytes of each page are its header
	w.awaitReceived(b, at+cluster.LSN(rest))
	w.awaitReceived(c, at+cluster.LSN(rest))
	elected, err := b.Fence(w.ctx)
	w.must(err)
	_, err = c.Fence(w.ctx)
	w.must(err)
	fork := cluster.HistoryEntry{Timeline: 1, Switch: elected.Position.LSN}
	if partial, err := b.HasPartialRecord(fork); err != nil || !partial {
		t.Fatalf("no partial record at %s: %v", fork.Switch, err)
	}
	_, err = b.Promote(w.ctx, 3, elected.Position)
	w.must(err)
	if cut, err := b.TruncatePartialRecord(3, cluster.History{fork}); err != nil || cut {
		t.Fatalf("cut on a node that has the next timeline: %v", err)
	}
	w.ensureSlots(b, activeMember(c.inc))
	w.sql(b, "INSERT INTO t VALUES (1)")
	_, err = c.Stop(w.ctx, StopSpec{Timeout: time.Minute})
	w.must(err)
	w.must(c.Start(w.ctx, StartSpec{Recovery: true, Settings: StandbySettings(), Timeline: 3, History: cluster.History{fork}}))
	w.follow(c, b, "c.e2")
	w.waitFor("the commit is replayed", func() bool { return w.sql(c, "SELECT count(*) FROM t")[0][0] == "2" })
}

// TestContractRewindUnreplayed: a standby has received WAL after the fork, and was shut down before it replayed that
// (PROTOCOL 8.3.a).
func TestContractRewindUnreplayed(t *testing.T) {
	w := newTestCluster(t)
	_, c, src, want := w.standbyPastFork()
	w.must(c.Rewind(w.ctx, src, want))
}

// TestContractStandbyWritesNoWAL: the source of such a standby is lost. If its WAL has got a record of its own, it must
// not be used any more.
func TestContractStandbyWritesNoWAL(t *testing.T) {
	needs.Declare(t, needs.Postgres14)
	w := newTestCluster(t)
	b, c, src, want := w.standbyPastFork()
	gone := src
	gone.Port = 1
	end := func() cluster.Position {
		r, _, err := wal.EndOfDirectory(c.opt.DataDir)
		w.must(err)
		return r.Position
	}
	before := end()
	// As after a crash: a clone would have to recover it, to report what is discarded.
	w.must(c.Start(w.ctx, StartSpec{Recovery: true, Settings: StandbySettings()}))
	w.waitFor("it runs as a standby", func() bool {
		d, err := wal.ReadControl(c.opt.DataDir)
		return err == nil && d.State == wal.StateInArchiveRecovery
	})
	w.must(errors.Join(c.Kill(), c.Gone(w.ctx)))
	if err := errors.Join(c.Clone(w.ctx, gone, want.SystemID, nil), c.Rewind(w.ctx, gone, want)); !errors.Is(err, ErrSourceUnreachable) || end() != before {
		t.Fatalf("without a source (%v) the WAL ends at %s, and no longer at %s", err, end(), before)
	}
	w.sql(b, "SET synchronous_commit = local; REVOKE EXECUTE ON FUNCTION pg_read_binary_file(text) FROM pgquorum") // so it fails after the recovery
	if err := c.Rewind(w.ctx, src, want); err == nil || end() == before {
		t.Fatalf("the rewind has written no WAL, so this test shows nothing: %v", err)
	}
	w.must(c.Recover(w.ctx))
	if d, err := c.Disk(w.ctx); err != nil || d.Kind != Interrupted {
		t.Fatalf("data with WAL that no primary has written counts as %s: %v", d.Kind, err)
	}
}

func (w *testCluster) standbyPastFork() (b, c *node, src Source, want RewindTarget) {
	a, b, c := w.primaryAndTwoStandbys()
	w.must(c.ConfirmStreaming())
	elected, err := b.Fence(w.ctx)
	w.must(err)
	_, err = c.execFresh(w.ctx, "test", "SELECT pg_wal_replay_pause()")
	w.must(err)
	w.waitFor("replay is paused", func() bool { s, err := c.Observe(w.ctx); return err == nil && s.Paused })
	w.sql(a, "INSERT INTO t VALUES (1)")
	w.awaitReceived(c, parseLSN(w.sql(a, "SELECT pg_current_wal_flush_lsn()")[0][0]))
	_, err = c.Stop(w.ctx, StopSpec{Timeout: time.Minute})
	w.must(err)
	_, err = b.Promote(w.ctx, 3, elected.Position)
	w.must(errors.Join(err, b.Checkpoint(w.ctx)))
	w.ensureSlots(b, activeMember(c.inc))
	d, err := wal.ReadControl(c.opt.DataDir)
	w.must(err)
	src = b.source()
	src.Fork.LSN = elected.Position.LSN
	return b, c, src, RewindTarget{SystemID: d.SystemID, Timeline: 3}
}

// TestContractCloneUsesWALDir: like the initial primary, a clone puts its WAL where POSTGRES_INITDB_WALDIR says, also if
// it replaces a database that has its own there.
func TestContractCloneUsesWALDir(t *testing.T) {
	w := newTestCluster(t)
	t.Setenv("POSTGRES_INITDB_WALDIR", filepath.Join(w.dir, "wal-a"))
	a := w.initPrimary("a", 0xa)
	t.Setenv("POSTGRES_INITDB_WALDIR", filepath.Join(w.dir, "wal-b"))
	b := w.node("b", 0xb)
	w.ensureSlots(a, activeMember(b.inc))
	w.must(b.Clone(w.ctx, a.source(), 0, nil))
	w.must(b.Clone(w.ctx, a.source(), 0, nil))
	w.must(b.Start(w.ctx, StartSpec{Recovery: true, Settings: StandbySettings()}))
	w.follow(b, a, "b.e1")
	for n, want := range map[*node]string{a: filepath.Join(w.dir, "wal-a"), b: filepath.Join(w.dir, "wal-b")} {
		if got, err := filepath.EvalSymlinks(n.dataFile("pg_wal")); err != nil || got != want {
			t.Errorf("%s has its WAL in %s, not in %s: %v", n.name, got, want, err)
		}
	}
}

// TestContractOddClusterName: the gate knows our sessions by their titles, in which Postgres would change such a name.
func TestContractOddClusterName(t *testing.T) {
	w := newTestCluster(t)
	a, b := w.initPrimary("a", 0xa), w.node("b", 0xb)
	w.ensureSlots(a, activeMember(b.inc))
	w.must(b.Clone(w.ctx, a.source(), 0, nil))
	odd := guc.Setting{Name: "cluster_name", Value: "münchen(1) " + strings.Repeat("x", 70)}
	b.config.Args.Settings, b.config.Args.Keep = append(b.config.Args.Settings, odd), append(b.config.Args.Keep, "-c", odd.Name+"="+odd.Value)
	w.must(b.Start(w.ctx, StartSpec{Recovery: true, Settings: StandbySettings()}))
	w.follow(b, a, "b.e1")
	elected, err := b.Fence(w.ctx)
	w.must(errors.Join(err, b.CloseGateFor(w.ctx, StandbySettings())))
	_, err = b.Promote(w.ctx, 3, elected.Position)
	w.must(err)
}

// TestContractRewindKeepsItsWAL: under load a checkpoint begins some files before its record. The new primary does not
// have these any more.
func TestContractRewindKeepsItsWAL(t *testing.T) {
	needs.Declare(t, needs.Postgres14)
	w := newTestCluster(t)
	a, b, _ := w.primaryAndTwoStandbys()
	w.sql(a, "CREATE TABLE big AS SELECT generate_series(1, 200000)")
	_, err := a.execFresh(w.ctx, "test", "ALTER SYSTEM SET checkpoint_timeout = '1h'")
	w.must(errors.Join(err, a.Reload()))
	slowCheckpoint := "SELECT pg_backup_start('slow', false)"
	if a.major() < 15 {
		slowCheckpoint = "SELECT pg_start_backup('slow', false, false)"
	}
	go func() { _, _ = a.execFresh(w.ctx, "test", slowCheckpoint) }()
	w.waitFor("the checkpoint has begun", func() bool {
		return w.sql(a, "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'CheckpointWriteDelay'")[0][0] == "1"
	})
	for range 3 {
		w.sql(a, "INSERT INTO t VALUES (1); SELECT pg_switch_wal()")
	}
	before, err := wal.ReadControl(a.opt.DataDir)
	w.must(err)
	// A smaller limit makes the checkpoint late, so it ends at once. Another checkpoint would have its own redo point.
	_, err = a.execFresh(w.ctx, "test", "ALTER SYSTEM SET checkpoint_completion_target = 0")
	w.must(errors.Join(err, a.Reload()))
	var c wal.Control
	w.waitFor("it has ended", func() bool {
		c, err = wal.ReadControl(a.opt.DataDir)
		return err == nil && c.Checkpoint != before.Checkpoint
	})
	w.sql(a, "INSERT INTO t VALUES (2)")
	w.awaitReceived(b, parseLSN(w.sql(a, "SELECT pg_current_wal_flush_lsn()")[0][0]))
	w.must(errors.Join(a.Kill(), a.Gone(w.ctx)))
	elected, err := b.Fence(w.ctx)
	w.must(err)
	_, err = b.Promote(w.ctx, 3, elected.Position)
	w.must(errors.Join(err, b.Checkpoint(w.ctx)))
	w.ensureSlots(b, activeMember(a.inc))
	needed := "pg_wal/" + wal.SegmentName(c.CheckpointTimeline, c.Redo+cluster.LSN(c.WALSegmentSize), c.WALSegmentSize)
	if c.Checkpoint-c.Redo < 2*cluster.LSN(c.WALSegmentSize) {
		t.Fatalf("the checkpoint from %s to %s is too short to show anything", c.Redo, c.Checkpoint)
	}
	w.must(os.Remove(b.dataFile(needed)))
	src := b.source()
	src.Fork.LSN = elected.Position.LSN
	w.must(a.Rewind(w.ctx, src, RewindTarget{SystemID: c.SystemID, Timeline: 3}))
	rewound, err := wal.ReadControl(a.opt.DataDir)
	if err != nil || !fsinfo.HasEntry(a.dataFile(needed)) {
		t.Fatalf("%s is gone: %v", needed, err)
	}
	w.must(os.Truncate(a.dataFile(needed), 0))
	if a.dir.RestoreHeldWAL(rewound) == nil {
		t.Error("a directory without this file passes verification")
	}
}

// TestContractStartOverAGap: a standby holds WAL of an assigned timeline, which is not the number after its own, and
// was killed before its control file says so. Recovery counts timelines up from there: without a stub for the number
// between it ends at the old one (PROTOCOL 5.5.f, 5.6.b).
func TestContractStartOverAGap(t *testing.T) {
	w := newTestCluster(t)
	a, b, c := w.initPrimary("a", 0xa), w.node("b", 0xb), w.node("c", 0xc)
	w.sql(a, "CREATE TABLE t (x int)")
	for _, n := range []*node{b, c} {
		w.ensureSlots(a, activeMember(b.inc), activeMember(c.inc))
		w.must(n.Clone(w.ctx, a.source(), 0, nil))
		w.must(n.Start(w.ctx, StartSpec{Recovery: true, Settings: StandbySettings()}))
		w.follow(n, a, n.name+".e1")
	}
	w.must(errors.Join(a.Kill(), a.Gone(w.ctx)))
	f, err := b.Fence(w.ctx)
	w.must(err)
	w.ensureSlots(b, activeMember(c.inc))
	_, err = b.Promote(w.ctx, 3, f.Position)
	w.must(err)
	_, err = c.Fence(w.ctx)
	w.must(err)
	w.follow(c, b, "c.e2")
	w.sql(b, "INSERT INTO t VALUES (1)")
	end := parseLSN(w.sql(b, "SELECT pg_current_wal_flush_lsn()")[0][0])
	w.waitFor("c has it", func() bool {
		r, err := c.ReceiverStatus(w.ctx)
		return err == nil && r.Timeline == 3 && r.Flushed >= end
	})
	w.must(errors.Join(b.Kill(), c.Kill(), b.Gone(w.ctx), c.Gone(w.ctx)))
	down := c.Position(w.ctx)
	d, err := c.Disk(w.ctx)
	if err != nil || !down.Known || down.Position.Timeline != 3 || d.Control.Timeline() != 1 {
		t.Fatalf("down at %+v, control file on timeline %d, %v", down, d.Control.Timeline(), err)
	}

	w.must(c.Start(w.ctx, StartSpec{Recovery: true, Settings: StandbySettings()}))
	if n := w.sql(c, "SELECT count(*) FROM t")[0][0]; n != "1" {
		t.Errorf("recovery did not reach timeline 3: %s rows", n)
	}
	up, err := c.Fence(w.ctx)
	if err != nil || up.Position != down.Position {
		t.Fatalf("up at %+v, was down at %+v: %v", up, down, err)
	}
	if p, err := c.Promote(w.ctx, 5, up.Position); err != nil || p.Switch != up.Position.LSN {
		t.Fatalf("promoted: %+v, %v", p, err)
	}
	if n := w.sql(c, "SELECT count(*) FROM t")[0][0]; n != "1" {
		t.Errorf("%s rows after the promotion", n)
	}
}
