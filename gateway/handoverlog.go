// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"slices"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
)

// A primary that stops on purpose "hands over" if the next one has all WAL that it ever wrote. Then not even a commit with
// synchronous_commit = off is lost (PROTOCOL 16.13.b). The old primary's node reports where its WAL ends, and the next one's
// how much it was elected with. Both speak of a "run", one start of Postgres, because a crash loses such commits even if the
// node stays the primary.

// maxHandovers is how many planned stops an idle session can outlast.
const maxHandovers = 256

// primaryRun identifies one run of a primary's Postgres.
type primaryRun struct {
	cluster string
	epoch   cluster.Epoch
	id      int64
}

// runOf returns the run of a node that serves, or zero if it does not tell.
func runOf(s view.Service) primaryRun {
	if s.Run == 0 {
		return primaryRun{}
	}
	return primaryRun{s.Cluster, s.Epoch, s.Run}
}

// plannedStop is a run that has ended in order.
type plannedStop struct {
	run primaryRun
	end cluster.Position
	// handedOver is final: a primary serves only when enough standbys have the WAL that it has started with.
	handedOver bool
}

// isKeptBy reports whether a serving primary has all WAL of the run.
func (p plannedStop) isKeptBy(next view.Service) bool {
	if next.Run == 0 || next.Cluster != p.run.cluster {
		return false
	}
	restarted := next.Epoch == p.run.epoch && next.Run != p.run.id
	hasEnd := next.Elected.Timeline == p.end.Timeline && next.Elected.LSN >= p.end.LSN
	return restarted || (next.Epoch == p.run.epoch+1 && hasEnd)
}

// handoverLog is what the nodes have reported of planned stops. Gateway.mu guards it.
type handoverLog struct {
	stopping primaryRun    // the last run that has held its clients, unless it has served them again
	stops    []plannedStop // oldest first
}

// learn takes a node's report. primary is the last report of the node that serves now, or zero.
func (h *handoverLog) learn(s, primary view.Service) {
	if s.Holds {
		h.stopping = runOf(s)
	} else if s.Writes && runOf(s) == h.stopping {
		h.stopping = primaryRun{}
	}
	stopped := primaryRun{s.Cluster, s.Stopped.Epoch, s.Stopped.Run}
	if stopped.id != 0 && !slices.ContainsFunc(h.stops, func(p plannedStop) bool { return p.run == stopped }) {
		h.stops = append(h.stops[max(0, len(h.stops)+1-maxHandovers):], plannedStop{run: stopped, end: s.Stopped.End})
	}
	for i, p := range h.stops {
		h.stops[i].handedOver = p.handedOver || p.isKeptBy(primary)
	}
}

func (h *handoverLog) expects(run primaryRun) bool { return run != primaryRun{} && run == h.stopping }

func (h *handoverLog) isComplete(run primaryRun) bool {
	return slices.ContainsFunc(h.stops, func(p plannedStop) bool { return p.run == run && p.handedOver })
}

// runAt returns the run that a server's node reports now. The Target could be from before a restart: it is chosen before
// the connection is made.
func (g *Gateway) runAt(to Target) primaryRun {
	g.mu.Lock()
	defer g.mu.Unlock()
	if node := g.m.nodes[to.Node]; node != nil && !to.reads && node.service.Epoch == to.epoch {
		return runOf(node.service)
	}
	return primaryRun{}
}

// expectsHandover reports whether a run was about to stop on purpose when its node last reported on it.
func (g *Gateway) expectsHandover(run primaryRun) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.handovers.expects(run)
}

// hasHandedOver reports whether all WAL of a run is known to have outlasted it.
func (g *Gateway) hasHandedOver(run primaryRun) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.handovers.isComplete(run)
}
