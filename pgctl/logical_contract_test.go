// SPDX-License-Identifier: Apache-2.0

//go:build contract

package pgctl

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgformat/pgmajors"
)

// TestContractLogicalSlots takes a logical slot from one primary to the next and back. Versions before 17 report that
// they cannot, and those before 16 drop what is left of the slot (PROTOCOL 12.7 to 12.10).
func TestContractLogicalSlots(t *testing.T) {
	w := newTestCluster(t)
	a, b := w.initPrimary("a", 0xa), w.node("b", 0xb)
	if pgmajors.DecodingOnDemand.In(a.major()) {
		if got := w.maintainLogical(a, LogicalSlotSpec{Primary: true}); !got.Decoding || !got.Dormant {
			t.Errorf("with wal_level=replica and no slot: %+v", got)
		}
	} else {
		_, err := a.execFresh(w.ctx, "test", "ALTER SYSTEM SET wal_level = logical")
		w.must(err)
	}
	_, err := a.Stop(w.ctx, StopSpec{})
	w.must(err)
	w.must(a.Start(w.ctx, StartSpec{Settings: Settings{SyncNames: []string{"b.e1"}, SyncK: 1}}))
	able := pgmajors.FailoverSlots.In(a.major())
	failover := ""
	if able {
		failover = ", failover => true"
	}
	w.sql(a, "CREATE TABLE t (n int)")
	w.sql(a, "SELECT pg_create_logical_replication_slot('cdc', 'test_decoding'"+failover+")")

	d, err := a.Disk(w.ctx)
	w.must(err)
	_, err = a.TerminateSender(w.ctx, cluster.SlotName(b.inc))
	w.must(err)
	w.must(b.Clone(w.ctx, a.source(), d.Control.SystemID, nil))
	w.must(b.Start(w.ctx, StartSpec{Recovery: true, Settings: StandbySettings()}))
	w.follow(b, a, "b.e1")
	if !able {
		w.checkSlotEndsWithPrimary(a, b)
		return
	}

	// No standby slot is awaited yet, so the consumer must see nothing.
	short, cancel := context.WithTimeout(w.ctx, 300*time.Millisecond)
	defer cancel()
	const read = "SELECT data FROM pg_logical_slot_get_changes('cdc', NULL, NULL) WHERE data LIKE 'table%'"
	w.sql(a, "INSERT INTO t VALUES (1)")
	if rows, err := a.execFresh(short, "test", read); err == nil {
		t.Errorf("a consumer sees %v and waits for nobody", rows)
	}
	first := LogicalSlotSpec{Primary: true, Names: []string{"b.e1"}, Awaited: []string{cluster.SlotName(b.inc)}}
	if got := w.maintainLogical(a, first); !got.Decoding || got.Dormant {
		t.Errorf("with a slot: %+v", got)
	}
	if rows := w.sql(a, read); len(rows) != 1 {
		t.Errorf("the consumer reads %v", rows)
	}
	w.awaitSlotSynced(a, b)

	w.must(a.Kill())
	w.must(a.Gone(w.ctx))
	end, err := b.Fence(w.ctx)
	w.must(err)
	w.must(b.CloseGateFor(w.ctx, Settings{SyncNames: []string{"a.e2"}, SyncK: 1}))
	began := time.Now()
	_, err = b.Promote(w.ctx, 3, end.Position)
	w.must(err)
	t.Logf("promoted in %s", time.Since(began))
	w.must(a.Start(w.ctx, StartSpec{Recovery: true, Settings: StandbySettings()}))
	w.ensureSlots(b, activeMember(a.inc))
	w.follow(a, b, "a.e2")
	w.maintainLogical(b, LogicalSlotSpec{Primary: true, Names: []string{"a.e2"}, Awaited: []string{cluster.SlotName(a.inc)}})
	w.sql(b, "INSERT INTO t VALUES (2)")
	if rows := w.sql(b, read); len(rows) != 1 || !strings.Contains(rows[0][0], "2") {
		t.Errorf("after the failover the consumer reads %v", rows)
	}
	w.awaitSlotSynced(b, a) // which has had that slot as the primary
	w.checkXminReleased(b, a)
	w.checkLastSyncedSlotDropped(b, a)
}

// checkLastSyncedSlotDropped: the last slot is dropped while a standby is down. Its synchronized slot cannot be dropped
// by SQL, and it would keep WAL for ever.
func (w *testCluster) checkLastSyncedSlotDropped(primary, standby *node) {
	w.t.Helper()
	w.sql(primary, "SELECT pg_drop_replication_slot('cdc')")
	w.must(standby.Start(w.ctx, StartSpec{Recovery: true, Settings: StandbySettings()}))
	w.maintainLogical(standby, LogicalSlotSpec{})
	w.follow(standby, primary, "a.e2")
	w.waitFor("the copy is gone, or invalid because the primary no longer decodes", func() bool {
		w.maintainLogical(standby, LogicalSlotSpec{})
		return w.sql(standby, `SELECT count(*) = 0 AND NOT current_setting('sync_replication_slots')::bool FROM pg_replication_slots
			WHERE slot_type = 'logical' AND invalidation_reason IS DISTINCT FROM 'wal_level_insufficient'`)[0][0] == "t"
	})
	if pgmajors.DecodingOnDemand.In(primary.major()) { // an invalid copy must not be in the way of a new one
		w.sql(primary, "SELECT pg_create_logical_replication_slot('cdc', 'test_decoding', failover => true)")
		w.awaitSlotSynced(primary, standby)
	}
}

// maintainLogical runs one round of housekeeping.
func (w *testCluster) maintainLogical(n *node, c LogicalSlotSpec) LogicalSlotStatus {
	w.t.Helper()
	l, err := n.MaintainLogicalSlots(w.ctx, c)
	w.must(err)
	return l
}

// awaitSlotSynced waits until a standby has a persistent synchronized slot, while a consumer keeps reading.
func (w *testCluster) awaitSlotSynced(primary, standby *node) {
	w.t.Helper()
	began := time.Now()
	first := w.maintainLogical(standby, LogicalSlotSpec{Slots: []string{"cdc"}})
	if !slices.Equal(first.Unready, []string{"cdc"}) || len(first.Advice) != 1 {
		w.t.Errorf("there is no copy yet, and %s reports %+v", standby.name, first)
	}
	w.waitFor(standby.name+" has a copy", func() bool {
		w.sql(primary, "SELECT pg_log_standby_snapshot(); SELECT count(*) FROM pg_logical_slot_get_changes('cdc', NULL, NULL)")
		return len(w.maintainLogical(standby, LogicalSlotSpec{Slots: []string{"cdc"}}).Unready) == 0
	})
	w.t.Logf("%s has a copy after %s", standby.name, time.Since(began))
}

// checkXminReleased shows that an absent standby retains dead rows on the primary, and for how long.
func (w *testCluster) checkXminReleased(primary, standby *node) {
	w.t.Helper()
	kept := func() string {
		return w.sql(primary, "SELECT coalesce(xmin, catalog_xmin) IS NOT NULL, restart_lsn FROM pg_replication_slots WHERE slot_name = '"+cluster.SlotName(standby.inc)+"'")[0][0]
	}
	w.must(standby.Kill())
	w.must(standby.Gone(w.ctx))
	w.waitFor("the primary notices", func() bool {
		return w.sql(primary, "SELECT count(*) FROM pg_replication_slots WHERE active AND slot_type = 'physical'")[0][0] == "0"
	})
	w.must(primary.releaseSlotXmin(w.ctx, time.Hour))
	if kept() != "t" {
		w.t.Error("the slot has no xmin, so this test shows nothing")
	}
	w.must(primary.releaseSlotXmin(w.ctx, 0))
	if kept() != "f" {
		w.t.Error("dead rows are kept for an absent standby")
	}
}

// checkSlotEndsWithPrimary: the operator is warned beforehand, and a former primary drops the unusable slot.
func (w *testCluster) checkSlotEndsWithPrimary(a, b *node) {
	w.t.Helper()
	status := w.maintainLogical(a, LogicalSlotSpec{Primary: true, Names: []string{"b.e1"}, Awaited: []string{cluster.SlotName(b.inc)}})
	if !slices.Equal(status.End, []string{"cdc"}) || len(status.Advice) != 1 || !strings.Contains(status.Advice[0], "must then resynchronise") {
		w.t.Errorf("the primary reports %+v", status)
	}
	w.must(a.Kill())
	w.must(a.Gone(w.ctx))
	w.must(a.Start(w.ctx, StartSpec{Recovery: true, Settings: StandbySettings()}))
	w.maintainLogical(a, LogicalSlotSpec{})
	want := "0"
	if pgmajors.DecodingOnStandby.In(a.major()) { // it cannot be told from one that a user has made on the standby
		want = "1"
	}
	if n := w.sql(a, "SELECT count(*) FROM pg_replication_slots WHERE slot_type = 'logical'")[0][0]; n != want {
		w.t.Errorf("%s slots are left, want %s", n, want)
	}
}

// TestContractFormerPrimaryKeepsNoRows: after a switchover, the slots of the old primary still hold the xmin of its
// standbys.
func TestContractFormerPrimaryKeepsNoRows(t *testing.T) {
	w := newTestCluster(t)
	a, b, _ := w.primaryAndTwoStandbys()
	_, err := b.execFresh(w.ctx, "test", "ALTER SYSTEM SET hot_standby_feedback = on")
	w.must(errors.Join(err, b.Reload()))
	held := func() bool { return w.sql(a, "SELECT count(s.xmin) FROM pg_replication_slots s")[0][0] != "0" }
	w.waitFor("the feedback is there", held)
	_, err = a.Stop(w.ctx, StopSpec{KeepSlots: []string{cluster.SlotName(b.inc)}, Timeout: time.Minute})
	w.must(err)
	elected, err := b.Fence(w.ctx)
	w.must(err)
	_, err = b.Promote(w.ctx, 3, elected.Position)
	w.must(err)
	w.ensureSlots(b, activeMember(a.inc))
	w.waitFor("the old primary is gone", func() bool { return !a.Running() })
	w.must(a.Start(w.ctx, StartSpec{Recovery: true, Settings: StandbySettings()}))
	w.follow(a, b, "a.e2")
	if !held() {
		t.Fatal("no slot keeps rows, so this test shows nothing")
	}
	w.waitFor("no rows are kept", func() bool {
		_, err := a.MaintainLogicalSlots(w.ctx, LogicalSlotSpec{})
		return err == nil && !held()
	})
	// The same goes for an absent standby, in every version.
	_, err = a.execFresh(w.ctx, "test", "ALTER SYSTEM SET hot_standby_feedback = on")
	w.must(errors.Join(err, a.Reload()))
	w.waitFor("the feedback is there", func() bool { return w.sql(b, "SELECT count(s.xmin) FROM pg_replication_slots s")[0][0] != "0" })
	w.checkXminReleased(b, a)
}
