// SPDX-License-Identifier: Apache-2.0

//go:build contract

package follow

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl"
	"github.com/pgquorum/pgquorum/pgctl/pgtest"
	"github.com/pgquorum/pgquorum/pgformat/wal"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// withTwoSites runs a test with the primary a of a cluster, and the node b that streams from it. Each lists the other.
func withTwoSites(t *testing.T, test func(s *sites, a, b *node)) {
	withSource(t, func(s *sites, source *pgtest.Server) {
		source.Stop()
		a := s.newNode("a")
		s.must(os.Rename(source.Data, a.db.Data))
		a.boot()
		a.startPrimary()
		b := s.streamingNode("b", a.db)
		a.opt.Address = addressOf(b.db)
		test(s, a, b)
	})
}

func (n *node) checkDemotion(mayLose bool) error {
	state := &cluster.State{System: n.control(n.db).SystemID, Epochs: []cluster.EpochRecord{{Timeline: 1}}}
	return CheckDemotion(n.t.Context(), n.opt.Address, state, mayLose)
}

func (n *node) stopPrimary() {
	n.t.Helper()
	_, err := n.pg.Stop(n.t.Context(), pgctl.StopSpec{Timeout: hangTimeout})
	n.must(err)
}

// demote kills the last primary, if that still runs, and makes its volume one of a standby cluster.
func (n *node) demote(mayLose bool) {
	n.t.Helper()
	n.kill()
	end := cluster.Demotion{System: n.control(n.db).SystemID, Primary: n.inc, MayLose: mayLose}
	n.must(RecordDemotion(n.opt.StateDir, n.opt.DataDir, end, n.inc))
}

// awaitShutdownOf waits until the node has replayed the last checkpoint of a demoted one, which runs as a standby.
func (n *node) awaitShutdownOf(other *node) {
	n.t.Helper()
	n.await(other.db.Name+" serves reads", func() (any, bool) {
		status := other.report()
		return status, status.Reads()
	})
	last := n.control(other.db).Checkpoint
	n.await(n.db.Name+" has the checkpoint at "+last.String(), func() (any, bool) { return n.report(), n.report().Replayed > last })
}

// awaitRejoined waits until a demoted node is an ordinary one, and retains no WAL for the other site.
func (n *node) awaitRejoined(rows string) {
	n.t.Helper()
	n.await("the demotion is complete", func() (any, bool) { return n.report(), !n.Demoted() })
	n.awaitRows(cluster.FollowStreaming, rows)
	n.expect(n.db, slotsSQL, "")
}

// TestContractDemotion: two sites trade places with every row and the key-value store, and without a clone (PROTOCOL 23.13).
func TestContractDemotion(t *testing.T) {
	withTwoSites(t, func(s *sites, a, b *node) {
		expectSameCopy := a.markCopy()
		s.must(a.checkDemotion(false))
		s.insert(a.db, "last")
		a.stopPrimary()
		s.must(PublishStore(a.db.Data, []byte("the last keys")))
		a.demote(false)
		a.start()
		b.awaitShutdownOf(a)

		b.takeOver(false)
		s.insert(b.db, "promoted")
		a.awaitRejoined("first last promoted")
		expectSameCopy()
		store := filepath.Join(s.lab.Dir, "store")
		s.must(b.CopyStore(store))
		if keys, err := os.ReadFile(store); string(keys) != "the last keys" {
			s.t.Errorf("the founder gets the store %q: %v", keys, err)
		}
	})
}

// TestContractDemotionInterrupted: the primary dies with a row that only it has, and again before and after its crash
// recovery. The other site still gets that row, and the proof that it is the last.
func TestContractDemotionInterrupted(t *testing.T) {
	withTwoSites(t, func(s *sites, a, b *node) {
		expectSameCopy := a.markCopy()
		b.kill()
		s.insert(a.db, "unsent")
		a.demote(false)
		a.startUntil(singleUser)
		a.kill()
		if s.control(a.db).State == wal.StateShutDown {
			s.t.Fatal("the primary needs no crash recovery")
		}
		a.killAfter(a.startUntil(singleUser))
		if s.control(a.db).State != wal.StateShutDown || exists(a.db.Data, "standby.signal") {
			s.t.Fatal("the kill has not left the data of a stopped primary")
		}

		a.start()
		a.awaitRows(cluster.FollowDetached, "first unsent")
		b.start()
		b.awaitShutdownOf(a)
		b.takeOver(false)
		s.refused(a.promote(true), "still takes writes")
		s.insert(b.db, "promoted")
		a.awaitRejoined("first unsent promoted")
		expectSameCopy()
	})
}

// TestContractDemotionTakenBack: a demoted site's own shutdown proves nothing while the other site is silent.
func TestContractDemotionTakenBack(t *testing.T) {
	needs.Declare(t, needs.Long)
	withTwoSites(t, func(s *sites, a, b *node) {
		a.stopPrimary()
		a.demote(false)
		b.kill()
		a.start()
		a.awaitRows(cluster.FollowDetached, "first")
		s.refused(a.promote(false), "the other site may have been promoted")

		b.start()
		b.awaitShutdownOf(a)
		s.must(a.promote(false))
		a.kill()
		a.boot()
		a.found()
		s.insert(a.db, "back")
		b.awaitRows(cluster.FollowStreaming, "first back")
	})
}

// demoteLostSite promotes b while a is down. Then a comes back, commits the row "given-up", and is demoted.
func demoteLostSite(s *sites, a, b *node) {
	s.t.Helper()
	a.kill()
	b.takeOver(true)
	s.insert(b.db, "promoted")
	a.boot()
	a.startPrimary()
	s.insert(a.db, "given-up")
	s.refused(a.checkDemotion(false), "takes writes too")
	s.must(a.checkDemotion(true))
	a.stopPrimary()
	a.demote(true)
}

// TestContractDemotionRewinds: a lost site saves what the other one lacks, and needs no clone.
func TestContractDemotionRewinds(t *testing.T) {
	needs.Declare(t, needs.Long)
	withTwoSites(t, func(s *sites, a, b *node) {
		demoteLostSite(s, a, b)
		expectSameCopy := a.markCopy()
		a.start()
		a.awaitRejoined("first promoted")
		a.expectSaved("given-up")
		expectSameCopy()
	})
}

// TestContractRewindInterrupted: a clone replaces the data of an unfinished rewind, and what was saved stays.
func TestContractRewindInterrupted(t *testing.T) {
	needs.Declare(t, needs.Long)
	withTwoSites(t, func(s *sites, a, b *node) {
		demoteLostSite(s, a, b)
		a.killAfter(a.startUntil(pgRewind))
		a.boot()
		if kind := a.disk().Kind; kind != pgctl.Interrupted {
			s.t.Fatalf("after the kill, the data is %s", kind)
		}
		a.work(a.followSource)
		a.awaitRejoined("first promoted")
		a.expectSaved("given-up")
	})
}
