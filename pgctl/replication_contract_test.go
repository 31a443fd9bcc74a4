// SPDX-License-Identifier: Apache-2.0

//go:build contract

package pgctl

import (
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/procfs"
	"github.com/pgquorum/pgquorum/pgctl/pgtest"
	"github.com/pgquorum/pgquorum/pgformat/guc"
)

// TestContractSlowReader: a client may take its time with a large result, as pg_dump does when its pipe is full. Only
// standbys have a short limit (PROTOCOL 12.2).
func TestContractSlowReader(t *testing.T) {
	w := newTestCluster(t)
	a, b, _ := w.primaryAndTwoStandbys()
	w.sql(a, "CREATE ROLE reader LOGIN PASSWORD 'slow'")
	result := w.connectAs(a, "reader", "postgres", "host=127.0.0.1 password=slow").ExecParams(w.ctx, "SELECT repeat('x', 1000) FROM generate_series(1, 50000)", nil, nil, nil, nil)
	receivers, err := procfs.OfKind(b.Pid(), procfs.KindReceiver)
	w.must(err)
	w.must(syscall.Kill(receivers[0].PID, syscall.SIGSTOP))

	time.Sleep(12 * time.Second) // the fault: neither of them reads

	if n := w.sql(a, "SELECT count(*) FROM pg_stat_replication")[0][0]; n != "1" {
		t.Errorf("%s of two standbys count as streaming, and one is silent", n)
	}
	if _, err := result.Close(); err != nil {
		t.Errorf("the client was disconnected: %v", err)
	}
	if limit := w.sql(a, "SHOW wal_sender_timeout")[0][0]; limit != "1min" {
		t.Errorf("clones and logical consumers have %s to answer", limit)
	}
}

// TestContractSlotsExhausted: users' slots have exhausted max_replication_slots. That keeps a new member out, and the
// node reports it.
func TestContractSlotsExhausted(t *testing.T) {
	w := newTestCluster(t)
	a := w.initPrimary("a", 0xa)
	blocked := func(members ...cluster.SlotTarget) bool {
		why, err := a.ReplicationBlocker(w.ctx, members)
		w.must(err)
		return why != ""
	}
	w.ensureSlots(a, activeMember(0xc))
	if blocked(activeMember(0xb), activeMember(0xc)) {
		t.Error("a blocker is reported while slots are free")
	}
	w.sql(a, "SELECT pg_create_physical_replication_slot('theirs' || i) FROM generate_series(2, current_setting('max_replication_slots')::int) i")
	w.ensureSlots(a, activeMember(0xb), activeMember(0xc))
	if with, without := blocked(activeMember(0xc)), blocked(activeMember(0xb), activeMember(0xc)); with || !without {
		t.Errorf("a blocker is reported for a member with a slot: %t; for one without: %t", with, without)
	}
	if _, err := a.TerminateSender(w.ctx, cluster.SlotName(0xb)); sqlState(err) != "53400" {
		t.Errorf("the new member got %v", err)
	}
}

// TestContractBlockingQueryIsTerminated: no WAL receiver starts while a query blocks replay, or replay is paused. ResumeReplay
// unblocks it, and the standby streams (PROTOCOL 5.5.g).
func TestContractBlockingQueryIsTerminated(t *testing.T) {
	w := newTestCluster(t)
	a, b := w.initPrimary("a", 0xa), w.node("b", 0xb)
	w.sql(a, "CREATE ROLE u LOGIN SUPERUSER; CREATE TABLE t (x int); CREATE TABLE public.t2 (x int); CREATE TABLE public.pinned WITH (autovacuum_enabled = off) AS SELECT generate_series(1, 10) x")
	w.alterSystem(a, "max_standby_streaming_delay = -1") // the copy has it too
	w.ensureSlots(a, activeMember(b.inc))
	w.must(b.Clone(w.ctx, a.source(), 0, nil))
	w.must(b.Start(w.ctx, StartSpec{Recovery: true, Settings: StandbySettings()}))
	w.follow(b, a, "b.e1")
	for i, block := range []func(){
		func() {
			w.exec(w.connectUser(b), "BEGIN; SELECT count(*) FROM t")
			w.sql(a, "DROP TABLE t")
			w.waitFor("replay waits for the reader", func() bool {
				rows, err := b.execFresh(w.ctx, "test", "SELECT wait_event_type FROM pg_stat_activity WHERE backend_type = 'startup'")
				return err == nil && rows[0][0] == "Lock"
			})
		},
		func() {
			// The row is dead for all, so that the cursor's snapshot does not conflict with its removal.
			w.sql(a, "BEGIN; INSERT INTO public.pinned VALUES (0); ROLLBACK; INSERT INTO public.t2 VALUES (1)")
			w.waitFor("the standby has the row", func() bool {
				rows, err := b.execFresh(w.ctx, "test", "SELECT count(*) FROM public.t2")
				return err == nil && rows[0][0] == "1"
			})
			w.exec(w.connectUser(b), "BEGIN; DECLARE c CURSOR FOR SELECT * FROM public.pinned; FETCH c")
			_, err := a.execFresh(w.ctx, "test", "VACUUM public.pinned")
			w.must(err)
			w.sql(a, "INSERT INTO public.t2 VALUES (2)") // which flushes the WAL
			w.waitFor("replay waits for the cursor's pin", func() bool {
				rows, err := b.execFresh(w.ctx, "test", "SELECT wait_event_type FROM pg_stat_activity WHERE backend_type = 'startup'")
				return err == nil && strings.HasPrefix(rows[0][0], "Buffer")
			})
		},
		func() {
			_, err := b.execFresh(w.ctx, "test", "SELECT pg_wal_replay_pause()")
			w.must(err)
			w.waitFor("replay is paused", func() bool {
				w.sql(a, "CREATE TABLE IF NOT EXISTS more (x int); INSERT INTO more VALUES (1)")
				rows, err := b.execFresh(w.ctx, "test", "SELECT "+pgtest.PauseStateSQL(b.major())+", pg_last_wal_receive_lsn() > pg_last_wal_replay_lsn()")
				return err == nil && rows[0][0] == "paused" && rows[0][1] == "t"
			})
		},
	} {
		block()
		if f, err := b.Fence(w.ctx); err != nil || !f.Known {
			t.Fatal(f, err)
		}
		w.must(b.SetUpstream("127.0.0.1", a.port, fmt.Sprintf("b.e%d", i+2)))
		if r, err := b.ReceiverStatus(w.ctx); err != nil || r.State == "streaming" {
			t.Fatalf("it streams although replay is blocked: %+v %v", r, err)
		}
		if ended, err := b.ResumeReplay(w.ctx); err != nil || ended != []int{1, 1, 0}[i] {
			t.Fatalf("case %d: %d sessions terminated: %v", i, ended, err)
		}
		w.waitFor("it streams", func() bool {
			r, err := b.ReceiverStatus(w.ctx)
			return err == nil && r.State == "streaming"
		})
	}
}

// TestContractHigherLimits: when the primary's limits are raised, Postgres stops the replay of its standbys. They
// restart with the same limits, even if their own settings are lower (PROTOCOL 12.3).
func TestContractHigherLimits(t *testing.T) {
	w := newTestCluster(t)
	a, b := w.initPrimary("a", 0xa), w.node("b", 0xb)
	w.ensureSlots(a, activeMember(b.inc))
	w.must(b.Clone(w.ctx, a.source(), 0, nil))
	follow := func(want string) {
		t.Helper()
		w.must(b.Start(w.ctx, StartSpec{Recovery: true, Settings: StandbySettings()}))
		w.follow(b, a, "b.e1")
		if got := w.sql(b, "SHOW max_worker_processes")[0][0]; got != want {
			t.Errorf("the standby has %s, want %s", got, want)
		}
	}
	follow("8")
	w.alterSystem(a, "max_worker_processes = 11")
	if _, err := a.Stop(w.ctx, StopSpec{}); err != nil {
		t.Fatal(err)
	}
	w.must(a.Start(w.ctx, StartSpec{}))
	w.waitFor("the standby exits, to restart with higher limits", func() bool {
		_, _ = b.Observe(w.ctx)
		return !b.Running()
	})
	b.config.Args.Keep = append(b.config.Args.Keep, "-c", "max_worker_processes=9") // which wins over every file
	b.config.Args.Settings = append(b.config.Args.Settings, guc.Setting{Name: "max_worker_processes", Value: "9"})
	follow("11")
	if _, err := b.execFresh(w.ctx, "test", "SELECT pg_wal_replay_pause()"); err != nil {
		t.Fatal(err)
	}
	w.waitFor("replay is paused by hand", func() bool {
		s, err := b.Observe(w.ctx)
		return err == nil && s.Paused
	})
	if s, err := b.Observe(w.ctx); err != nil || !s.Paused {
		t.Errorf("a manual pause was resumed: %+v, %v", s, err)
	}
}
