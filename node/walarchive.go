// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"reflect"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/pgctl/replication/walarchive"
)

// With the user's own archive_command, a failover would leave a gap in the archive: a standby marks WAL as archived
// when it receives it, so nobody sends what the old primary had not sent yet. Each node therefore keeps the WAL that
// the primary has not reported as archived, and a promoted one hands it to its archiver. Package walarchive does that.
// This file is its loop, and passes its progress to the agent, which tells the peers.

const (
	archiveInterval     = time.Second
	archiveBusyInterval = 100 * time.Millisecond // while there is work; also how soon a new primary starts
	archiveErrorGrace   = 30 * time.Second       // shorter failures come with every start and stop of Postgres
)

// maintainWALArchive keeps the archive of the user's archive_command complete (PROTOCOL 12.13).
func (s *localServer) maintainWALArchive(ctx context.Context) {
	keeper := s.pg.ArchiveKeeper()
	reported := agent.ArchivedSeen{Archived: &cluster.Archived{}}
	s.n.loop.Post(reported)
	var due time.Time
	var epoch cluster.Epoch // of the last pass
	for quietSince := time.Now(); ; {
		wait := archiveBusyInterval
		if reported.Archived == nil {
			wait = archiveInterval
		}
		select {
		case <-ctx.Done():
			return
		case <-s.n.pulse.After(wait):
		}
		v := apiNode{s.n}.View()
		if !v.PostgresUp() || v.ServingPrimary() == 0 {
			quietSince = time.Now()
			continue
		}
		// The short wait is only there to notice a change of primary, or to go on with unfinished work.
		if wait < archiveInterval && v.Epoch().Epoch == epoch && time.Now().Before(due) {
			continue
		}
		r, err := keeper.Reconcile(ctx, archiveCluster(v))
		epoch = v.Epoch().Epoch
		if !r.Busy {
			due = time.Now().Add(archiveInterval)
		} else {
			due = time.Time{}
		}
		if err == nil {
			quietSince = time.Now()
		} else if time.Since(quietSince) > archiveErrorGrace {
			quietSince = time.Now()
			s.n.log.Warn("the archive of archive_command may have gaps", "err", err)
		}
		if seen := (agent.ArchivedSeen{Archived: r.Archived, Incomplete: r.Incomplete}); !reflect.DeepEqual(seen, reported) {
			reported = seen
			s.n.loop.Post(reported)
		}
	}
}

// archiveCluster describes the other data nodes: how far they know the archive to be complete, and where missing WAL
// can be fetched.
func archiveCluster(v *view.View) walarchive.Cluster {
	c := walarchive.Cluster{Serving: v.Serving()}
	// First is the timeline on which the cluster began. Epochs lists the recent terms of primaries, and only the very
	// first has no elected position.
	if first := v.State.Epochs[0]; first.Elected.Timeline == 0 { // otherwise the first epoch has left the list
		c.First = first.Timeline
	}
	for _, m := range v.State.Members {
		if m.Inc == v.Self || m.Witness {
			continue
		}
		p := walarchive.Peer{Name: m.Name, Serving: v.ServingPrimary() == m.Inc}
		if s, _ := v.StatusOf(m.Inc); s != nil {
			p.Archived, p.Port, p.Position = s.Archived, s.Port, s.Position
			if v.Streaming(m.Inc) {
				p.Host = v.Peer(m.Inc).Host
			}
		}
		c.Peers = append(c.Peers, p)
	}
	return c
}
