// SPDX-License-Identifier: Apache-2.0

//go:build contract

package follow

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/pgtest"
	"github.com/pgquorum/pgquorum/tools/needs"
)

const slotsSQL = "SELECT string_agg(slot_name, ' ') FROM pg_replication_slots"

// TestContractClone: a node waits for its peers, then copies the source and streams through its slot (PROTOCOL 23.1, 23.3).
func TestContractClone(t *testing.T) {
	withSource(t, func(s *sites, source *pgtest.Server) {
		var offered atomic.Bool
		mayBegin := func() error {
			if !offered.Load() {
				return errors.New("waiting for b")
			}
			return nil
		}
		n := s.newNode("a", source)
		n.boot()
		n.work(func(ctx context.Context) { n.Run(ctx, mayBegin) })
		s.await("a waits", func() (any, bool) { return n.report(), n.report().Note == "waiting for b" })
		s.expect(source, slotsSQL, "")
		s.refused(n.promote(true), "no copy")

		offered.Store(true)
		n.awaitRows(cluster.FollowStreaming, "first")
		s.insert(source, "streamed")
		n.awaitRows(cluster.FollowStreaming, "first streamed")
		s.expect(source, slotsSQL+" WHERE active", n.opt.Slot)
	})
}

// TestContractCloneInterrupted: a partial copy is replaced, and a complete one needs no source for its first start
// (PROTOCOL 23.2, 23.8).
func TestContractCloneInterrupted(t *testing.T) {
	withSource(t, func(s *sites, source *pgtest.Server) {
		n := s.newNode("a", source)
		held := n.startUntil(baseBackup)
		partial := n.disk().Plan.Clone
		s.refused(n.promote(true), "no copy")
		n.killDuringCopy(held)

		s.insert(source, "meanwhile")
		n.startUntil(postmaster)
		n.kill()
		if exists(partial, ".") {
			s.t.Errorf("%s is left", partial)
		}

		expectSameCopy := n.markCopy()
		source.Stop()
		n.start()
		n.awaitRows(cluster.FollowDetached, "first meanwhile")
		source.Start()
		s.insert(source, "streamed")
		n.awaitRows(cluster.FollowStreaming, "first meanwhile streamed")
		s.expect(source, slotsSQL, n.opt.Slot)
		expectSameCopy()
	})
}

// TestContractReinitInterrupted: only consent and a complete clone replace the last copy of a database (PROTOCOL 23.2).
func TestContractReinitInterrupted(t *testing.T) {
	needs.Declare(t, needs.Long)
	withSource(t, func(s *sites, source *pgtest.Server) {
		other := s.newSource("other")
		s.insert(other, "other")
		other.Stop()
		n := s.streamingNode("a", source, other)
		source.Stop()
		n.awaitRows(cluster.FollowDetached, "first")
		other.Start()
		n.awaitKept("another database", "first")
		s.refused(n.Reinit(t.Context(), false), "--may-lose-commits")

		reinit := func() { s.must(n.Reinit(t.Context(), true)) }
		n.killDuringCopy(n.holdAt(baseBackup, reinit))
		n.start()
		n.awaitKept("another database", "first")

		n.holdAt(postmaster, reinit)
		n.kill()
		n.start()
		n.awaitRows(cluster.FollowStreaming, "first other")
	})
}
