// SPDX-License-Identifier: Apache-2.0

//go:build contract

package follow

import (
	"context"
	"path/filepath"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/pgtest"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestContractPromotion: writes move only after the source has stopped, with every row (PROTOCOL 23.5, 23.6).
func TestContractPromotion(t *testing.T) {
	withSource(t, func(s *sites, source *pgtest.Server) {
		n := s.streamingNode("a", source)
		s.refused(n.promote(false), "still takes writes")
		s.refused(n.promote(true), "still takes writes")

		s.insert(source, "last")
		source.Stop()
		n.takeOver(false)
		s.insert(n.db, "promoted")
		s.expect(n.db, rowsSQL, "first last promoted")

		source.Start()
		s.expect(source, slotsSQL, n.opt.Slot)
		n.work(n.DropSlot)
		s.await("the slot is dropped", func() (any, bool) {
			left := source.One(slotsSQL)
			return left, left == ""
		})
	})
}

// TestContractPromotionInterrupted: the node dies after each step. Its offer must not change, since peers may have used it.
func TestContractPromotionInterrupted(t *testing.T) {
	withSource(t, func(s *sites, source *pgtest.Server) {
		n := s.streamingNode("a", source)
		n.db.One("SELECT pg_wal_replay_pause()") // the request stops replay before the next record
		s.insert(source, "received")
		source.Stop()
		s.must(n.promote(false))
		s.expect(n.db, rowsSQL, "first")
		passwordFiles := func() []string { return s.filesWith(sourcePassword, filepath.Join(n.opt.StateDir, "*", "*")) }
		n.kill()
		if passwordFiles() == nil {
			s.t.Fatal("the kill has left no file with the source's password")
		}

		n.boot()
		offered := n.finalEnd()
		if left := passwordFiles(); left != nil {
			s.t.Errorf("the source's password stays in %s", left)
		}
		endRecovery := func() { n.work(func(ctx context.Context) { n.pg.EndRecovery(ctx) }) }
		n.holdAt(singleUser, endRecovery)
		n.kill()

		n.boot()
		n.killAfter(n.holdAt(singleUser, endRecovery))
		if c := s.control(n.db); c.Timeline() != 2 {
			s.t.Fatalf("recovery has ended on timeline %d, want 2", c.Timeline())
		}

		n.boot()
		if end := n.finalEnd(); end != offered {
			s.t.Errorf("it offers %s, and has offered %s", end, offered)
		}
		n.found()
		s.insert(n.db, "promoted")
		s.expect(n.db, rowsSQL, "first received promoted")
	})
}

// TestContractPromotionOfLostSource: it takes consent, and the offers make the best copy the founder (PROTOCOL 23.5).
func TestContractPromotionOfLostSource(t *testing.T) {
	needs.Declare(t, needs.Long)
	withSource(t, func(s *sites, source *pgtest.Server) {
		behind, best, partial := s.streamingNode("a", source), s.streamingNode("b", source), s.newNode("c", source)
		behind.kill()
		partial.killDuringCopy(partial.startUntil(baseBackup))
		s.insert(source, "last")
		best.awaitRows(cluster.FollowStreaming, "first last")
		source.Kill()
		behind.start()
		partial.start()
		behind.awaitRows(cluster.FollowDetached, "first")

		s.refused(behind.promote(false, best, partial), "has not received a clean shutdown")
		s.must(behind.promote(true, best, partial))
		for _, n := range []*node{behind, best, partial} {
			s.must(n.RecordPromotion())
			n.stopFollowing()
		}
		if a, b, c := behind.finalEnd(), best.finalEnd(), partial.finalEnd(); a.LSN == 0 || b.Compare(a) <= 0 || c.LSN != 0 {
			s.t.Fatalf("the copy that is behind offers %s, the best %s, and the partial one %s", a, b, c)
		}
		best.found()
		s.expect(best.db, rowsSQL, "first last")
	})
}

// TestContractPromotionWithDelay: WAL that is held back survives a kill, and is replayed by the promotion (PROTOCOL 23.11).
func TestContractPromotionWithDelay(t *testing.T) {
	needs.Declare(t, needs.Long)
	withSource(t, func(s *sites, source *pgtest.Server) {
		n := s.newNode("a", source)
		n.opt.Delay = time.Hour
		n.start()
		n.awaitRows(cluster.FollowStreaming, "first")
		s.insert(source, "delayed")
		source.One("SELECT pg_switch_wal()")
		s.insert(source, "last")
		source.Stop()
		n.kill()

		n.start()
		n.awaitRows(cluster.FollowDetached, "first")
		s.must(n.promote(false))
		n.kill()

		n.boot()
		n.found()
		s.expect(n.db, rowsSQL, "first delayed last")
	})
}
