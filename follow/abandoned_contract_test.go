// SPDX-License-Identifier: Apache-2.0

//go:build contract

package follow

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/pgtest"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// forked is a node whose source is about to be replaced by an older copy of itself (PROTOCOL 23.4).
type forked struct {
	*node
	lost, older *pgtest.Server
}

// withFork runs a test when the node has replayed the row "abandoned", which the older server lacks.
func withFork(t *testing.T, test func(f forked)) {
	withSource(t, func(s *sites, source *pgtest.Server) {
		source.One("SELECT pg_create_physical_replication_slot('older', true)")
		older := source.Backup("older", "primary_slot_name=older\nprimary_conninfo='"+addressOf(source)+"'\n")
		n := s.streamingNode("a", source, older)
		s.insert(source, "shared")
		older.Start()
		s.await("the older server has caught up", func() (any, bool) {
			rows := older.One(rowsSQL)
			return rows, rows == "first shared"
		})
		older.Stop()
		s.insert(source, "abandoned")
		n.awaitRows(cluster.FollowStreaming, "first shared abandoned")
		test(forked{n, source, older})
	})
}

// replayMuch gives the node more WAL than a failover may abandon, of which its control file knows nothing yet.
func (f forked) replayMuch() {
	f.t.Helper()
	before := f.control(f.db).MinRecoveryPoint
	f.lost.One("SELECT pg_logical_emit_message(false, 'filler', repeat('x', 1 << 20)) FROM generate_series(1, 20)")
	f.insert(f.lost, "last")
	f.awaitRows(cluster.FollowStreaming, "first shared abandoned last")
	if now := f.control(f.db).MinRecoveryPoint; now != before {
		f.t.Fatalf("the control file has advanced from %s to %s", before, now)
	}
}

// killBeforeFork kills the node while its control file does not show that it has passed the fork.
func (f forked) killBeforeFork() {
	f.t.Helper()
	f.kill()
	if own, fork := f.control(f.db).MinRecoveryPoint, f.control(f.older).MinRecoveryPoint; own > fork {
		f.t.Fatalf("the control file is at %s, past the fork at %s", own, fork)
	}
}

// promoteOlder ends the older server's recovery as a restore does, so that it never answers as a standby.
func (f forked) promoteOlder() {
	f.t.Helper()
	f.must(os.Rename(filepath.Join(f.older.Data, "standby.signal"), filepath.Join(f.older.Data, "recovery.signal")))
	f.older.Append("postgresql.conf", "hot_standby=off\nrestore_command='exit 1'\n")
	f.older.Start()
	f.insert(f.older, "new")
}

// TestContractLittleAbandoned: after a failover of the source, a node saves what that has abandoned, and clones again.
func TestContractLittleAbandoned(t *testing.T) {
	needs.Declare(t, needs.Long)
	withFork(t, func(f forked) {
		f.lost.Kill()
		f.killDuringCopy(f.holdAt(baseBackup, f.promoteOlder))
		f.start()
		f.awaitRows(cluster.FollowStreaming, "first shared new")
		f.expectSaved("abandoned")
	})
}

// TestContractLittleAbandonedAfterKill: the same holds if the node was down during the failover.
func TestContractLittleAbandonedAfterKill(t *testing.T) {
	needs.Declare(t, needs.Long)
	withFork(t, func(f forked) {
		f.killBeforeFork()
		f.lost.Kill()
		f.promoteOlder()
		f.start()
		f.awaitRows(cluster.FollowStreaming, "first shared new")
		f.expectSaved("abandoned")
	})
}

// TestContractMuchAbandoned: the copy is kept, although its control file is only just past the fork.
func TestContractMuchAbandoned(t *testing.T) {
	needs.Declare(t, needs.Long)
	withFork(t, func(f forked) {
		f.db.One("CHECKPOINT")
		f.replayMuch()
		f.lost.Kill()
		f.awaitRows(cluster.FollowDetached, "first shared abandoned last")
		f.promoteOlder()
		f.awaitKept("has abandoned", "first shared abandoned last")
		f.refused(f.Reinit(t.Context(), false), "--may-lose-commits")
	})
}

// TestContractMuchAbandonedAfterKill: the copy is kept, although its control file is still before the fork.
func TestContractMuchAbandonedAfterKill(t *testing.T) {
	withFork(t, func(f forked) {
		f.replayMuch()
		f.killBeforeFork()
		f.lost.Kill()
		f.promoteOlder()
		f.start()
		f.awaitKept("has abandoned", "first shared abandoned last")
		f.older.Stop()
		f.refused(f.promote(false), "has gone on from an earlier point")
		f.takeOver(true)
		f.expect(f.db, rowsSQL, "first shared abandoned last")
	})
}
