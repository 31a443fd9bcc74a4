// SPDX-License-Identifier: Apache-2.0

//go:build contract

package follow

import (
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/pgtest"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestContractRestart: after the command, and after a stop of the node, the same copy goes on streaming.
func TestContractRestart(t *testing.T) {
	withSource(t, func(s *sites, source *pgtest.Server) {
		n := s.streamingNode("a", source)
		expectSameCopy, before := n.markCopy(), n.pg.Pid()
		s.must(n.Restart(t.Context()))
		if n.pg.Pid() == before {
			s.t.Fatal("the old postmaster still runs")
		}
		s.insert(source, "restarted")
		n.awaitRows(cluster.FollowStreaming, "first restarted")

		n.stopFollowing()
		n.kill()
		s.insert(source, "stopped")
		for range 2 { // only the slot retains that row's WAL now
			source.One("SELECT pg_switch_wal(); CHECKPOINT")
		}
		n.start()
		n.awaitRows(cluster.FollowStreaming, "first restarted stopped")
		expectSameCopy()
	})
}

// TestContractRestartInterrupted: Postgres dies, and then the node dies in the middle of a restart and its source is lost.
func TestContractRestartInterrupted(t *testing.T) {
	withSource(t, func(s *sites, source *pgtest.Server) {
		n := s.streamingNode("a", source)
		expectSameCopy, before := n.markCopy(), n.pg.Pid()
		s.must(n.procs.KillAll())
		s.await("the postmaster is gone", func() (any, bool) { return n.pg.Pid(), n.pg.Pid() != before })
		s.insert(source, "crashed")
		n.awaitRows(cluster.FollowStreaming, "first crashed")

		n.holdAt(postmaster, func() { s.must(n.Restart(t.Context())) })
		if status := n.report(); status.Reads() {
			s.t.Errorf("it offers reads while Postgres is down: %+v", status)
		}
		n.kill()
		source.Kill()
		n.start()
		n.awaitRows(cluster.FollowDetached, "first crashed")
		expectSameCopy()
	})
}

// TestContractRestartForRaisedLimit: replay cannot pass a higher max_connections without a restart (PROTOCOL 12.3).
func TestContractRestartForRaisedLimit(t *testing.T) {
	needs.Declare(t, needs.Long)
	withSource(t, func(s *sites, source *pgtest.Server) {
		n := s.streamingNode("a", source)
		source.One("ALTER SYSTEM SET max_connections = 333")
		source.Stop()
		source.Start()
		s.expect(source, "SHOW max_connections", "333")
		s.insert(source, "raised")
		n.awaitRows(cluster.FollowStreaming, "first raised")
	})
}
