// SPDX-License-Identifier: Apache-2.0

//go:build contract

package pgctl

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgformat/conf"
	"github.com/pgquorum/pgquorum/pgformat/pgmajors"
)

// allowDecoding restarts a primary with wal_level=logical.
func (w *testCluster) allowDecoding(n *node) {
	w.t.Helper()
	w.alterSystem(n, "wal_level = logical")
	w.restartPrimary(n)
}

// TestContractSlotsAreConverted: an ordinary slot of any database becomes a failover slot, also under its consumer. One
// whose first snapshot is still held does not, nor does one that copies a table (PROTOCOL 12.7.a).
func TestContractSlotsAreConverted(t *testing.T) {
	w := newTestCluster(t)
	a := w.initPrimary("a", 0xa)
	if !pgmajors.FailoverSlots.In(a.major()) {
		t.Skip("this version has no failover slots")
	}
	w.allowDecoding(a)
	_, err := a.execFresh(w.ctx, "test", "CREATE DATABASE shop")
	w.must(err)
	expect := func(when string, want ...string) LogicalSlotStatus {
		t.Helper()
		status := w.maintainLogical(a, LogicalSlotSpec{Primary: true})
		var got []string
		for _, r := range w.sql(a, "SELECT slot_name FROM pg_replication_slots WHERE failover ORDER BY 1") {
			got = append(got, r[0])
		}
		if !slices.Equal(got, want) || !slices.Equal(status.Keep, want) {
			t.Fatalf("%s: the failover slots are %v, want %v; %+v", when, got, want, status)
		}
		return status
	}

	w.sql(a, "SELECT pg_create_logical_replication_slot('1idle', 'test_decoding'), pg_create_logical_replication_slot('pg_16394_sync_16385_7412', 'pgoutput')")
	consumer := w.connectAs(a, conf.LocalRole, "shop", "replication=database")
	out, err := consumer.Exec(w.ctx, "CREATE_REPLICATION_SLOT cdc LOGICAL test_decoding (SNAPSHOT 'export')").ReadAll()
	w.must(err)
	status := expect("during the snapshot", "1idle")
	if !slices.Equal(status.End, []string{"cdc"}) || !strings.Contains(status.Advice[0], "first snapshot") {
		t.Errorf("during the snapshot: %+v", status)
	}
	reader := w.connectAs(a, conf.LocalRole, "shop", "")
	w.exec(reader, "BEGIN ISOLATION LEVEL REPEATABLE READ; SET TRANSACTION SNAPSHOT '"+string(out[0].Rows[0][2])+"'; COMMIT")

	consumer.Frontend().SendQuery(&pgproto3.Query{String: "START_REPLICATION SLOT cdc LOGICAL 0/0"})
	w.must(consumer.Frontend().Flush())
	const position = "SELECT confirmed_flush_lsn, active FROM pg_replication_slots WHERE slot_name = 'cdc'"
	w.waitFor("the consumer streams", func() bool {
		return len(w.sql(a, "SELECT FROM pg_stat_replication WHERE state IN ('catchup', 'streaming')")) == 1
	})
	before := w.sql(a, position)[0]
	expect("under the consumer", "1idle", "cdc")
	if after := w.sql(a, position)[0]; after[0] != before[0] || before[1] != "t" || after[1] != "f" {
		t.Errorf("the slot was %v, and is %v", before, after)
	}
}

// TestContractLostSlot: the name of a slot reaches a standby in the WAL. After the promotion, the consumer can neither read
// the slot nor create it, until the placeholder is dropped. A slot that was given up is simply missing (PROTOCOL 12.10.a,
// 12.10.b).
func TestContractLostSlot(t *testing.T) {
	w := newTestCluster(t)
	a, b := w.primaryAndStandby(w.allowDecoding)
	const create = "SELECT pg_create_logical_replication_slot('cdc', 'test_decoding')"
	lost := func(n *node) string {
		t.Helper()
		var names []string
		for _, p := range w.maintainLogical(n, LogicalSlotSpec{Primary: true}).Problems {
			names = append(names, p.Detail)
		}
		return strings.Join(names, "; ")
	}
	timeline := cluster.Timeline(1)
	switchOver := func(from, to *node) {
		t.Helper()
		_, err := from.Stop(w.ctx, StopSpec{KeepSlots: []string{cluster.SlotName(to.inc)}, Timeout: time.Minute})
		w.must(err)
		end, err := to.Fence(w.ctx)
		w.must(err)
		timeline += 2
		w.must(to.AddStubs(timeline-2, timeline))
		_, err = to.Promote(w.ctx, timeline, end.Position)
		w.must(err)
		w.must(to.Apply(w.ctx, Settings{}))
		lost(to) // a round before the admission must not take the slot for dropped
		began := time.Now()
		w.must(to.GuardLostSlots(w.ctx, nil))
		t.Logf("%s has seen to its placeholders in %s", to.name, time.Since(began))
		w.ensureSlots(to, activeMember(from.inc))
		w.waitFor("the old primary is gone", func() bool { return !from.Running() })
		w.must(from.Start(w.ctx, StartSpec{Recovery: true, Settings: StandbySettings()}))
		w.follow(from, to, from.name+".e")
		w.maintainLogical(from, LogicalSlotSpec{})
		w.sql(from, "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_type = 'logical'")
	}
	expectBlocked := func(n *node) {
		t.Helper()
		for _, sql := range []string{create, "SELECT pg_logical_slot_peek_changes('cdc', NULL, NULL)"} {
			if _, err := n.execFresh(w.ctx, "test", sql); sqlState(err) != "42710" && sqlState(err) != "55000" {
				t.Fatalf("%s: %s: %v", n.name, sql, err)
			}
		}
		if got := lost(n); got != "cdc" {
			t.Fatalf("%s reports %q as lost", n.name, got)
		}
	}

	began := time.Now()
	w.must(a.GuardLostSlots(w.ctx, nil))
	t.Logf("without a slot, the guard takes %s", time.Since(began))
	w.sql(a, create)
	lost(a)
	switchOver(a, b)
	expectBlocked(b)
	switchOver(b, a)
	expectBlocked(a)
	if left := w.sql(b, "SELECT slot_name FROM pg_replication_slots WHERE slot_name = 'cdc'"); len(left) > 0 {
		t.Error("a standby keeps its placeholder, and so could not copy the next slot of that name")
	}

	w.sql(a, "SELECT pg_drop_replication_slot('cdc')")
	w.sql(a, create)
	if got := lost(a); got != "" {
		t.Fatalf("the slot was created again, and %q is reported", got)
	}
	w.must(a.GiveUpSlots(w.ctx))
	lost(a)
	switchOver(a, b)
	w.sql(b, create)
}
