// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"maps"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/gateway/pgsession"
)

// The statistics that a gateway sends to the nodes, and logs after a change of primary. They are not only for the
// status: before a switchover the primary "drains", which means that it waits until the gateways report no open
// transaction, so changes are then reported at once. A "kept" session is one that can be resumed on the next server. It
// is "pinned" if it has state that prevents this. A "verdict" is what the loss of its server means for it.

// countWait counts a client that had to wait for a server.
func (g *Gateway) countWait(d PortKind, took time.Duration) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.ports[d].Waited++
	g.ports[d].WaitedMS += uint64(took.Milliseconds())
}

// countRejection counts a rejected client.
func (g *Gateway) countRejection(d PortKind, why string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.ports[d].Refused[why]++
}

// stats returns the statistics that the gateway reports to the nodes.
func (g *Gateway) stats() *view.Gateway {
	g.mu.Lock()
	defer g.mu.Unlock()
	// A running preparation for a switchover counts as an open transaction. alone counts the sessions without a server,
	// which the machine does not know.
	v, alone := &view.Gateway{Name: g.opt.Name, Open: g.preparing, HBA: g.opt.HBA}, [numPorts]int{}
	v.Version, v.Postgres, v.Machine = g.opt.Version, g.opt.Postgres, g.opt.Machine
	v.Commits = view.InterruptedCommits{Committed: g.losses.committed, NotCommitted: g.losses.notCommitted, Unknown: g.losses.inDoubt}
	// The path is whether new connections reach the primary (pathcheck.go).
	v.Path = g.path.report(time.Now())
	if g.opt.Key != nil {
		v.Key = g.opt.Key()
	}
	// limits collects the causes that restrict what the gateway can do for some sessions, such as a role that may not
	// read the system catalogs.
	pinned, limits := map[string]int{}, limitSet{}
	for _, cs := range g.sessions {
		limits.add(cs.routines.limits.load())
		switch at := cs.at.Load(); {
		case at == nil:
			alone[cs.port]++
		case at.reads:
			continue
		case cs.inTransaction.Load():
			v.Open++
		}
		if why := cs.pinnedBy.Load(); why != nil {
			pinned[pgsession.PinLabel(*why)]++
		}
	}
	v.Limits, v.MoreLimits = limits.report()
	v.NoSpares = g.spares.lacking()
	if len(pinned) > 0 {
		v.Pinned = pinned
	}
	for d, p := range g.ports {
		p.Clients, p.Waiting = g.m.Count(PortKind(d))
		p.Clients += alone[d]
		p.Refused = maps.Clone(p.Refused)
		v.Ports = append(v.Ports, p)
	}
	return v
}

// requestStatsReport makes every link send the gateway's statistics at once if the primary is draining. The caller
// holds g.mu.
func (g *Gateway) requestStatsReport() {
	if g.primaryDraining.Load() {
		g.reportStats()
	}
}

// reportStats makes every link send the gateway's statistics at once. The caller holds g.mu.
func (g *Gateway) reportStats() {
	for _, l := range g.links {
		l.statsDue = true
		notify(l.due)
	}
}

// pendingMoves counts what a node would wait for before a planned change. The caller holds g.mu.
func (g *Gateway) pendingMoves(node cluster.NodeName) (p pendingMoves) {
	// Until a switchover names its target, every session counts. Then it is those that have yet to log in there ahead
	// of time, and the sessions of the read port that have yet to leave it.
	next := g.m.nextPrimary()
	if next == "" {
		p.Sessions = len(g.sessions)
	} else if g.spares.plan != nil {
		p.Sessions = g.spares.plan.left
	}
	for _, cs := range g.sessions {
		at := cs.at.Load()
		if at == nil || !at.reads {
			continue
		}
		if at.Node == node {
			p.Readers++
		}
		if at.Node == next {
			p.Sessions++
		}
	}
	return p
}

// publishPin makes the reason why a failover would end the session known to stats. The caller holds cs.mu.
func (cs *clientSession) publishPin() {
	switch why, was := cs.state.PinnedBy(), cs.pinnedBy.Load(); {
	case why == "" && was != nil:
		cs.pinnedBy.Store(nil)
	case why != "" && (was == nil || *was != why):
		cs.pinnedBy.Store(new(why))
	}
}

// sessionLosses counts the kept sessions that have lost their server.
type sessionLosses struct{ all, ended, committed, notCommitted, inDoubt int }

// countOutcome counts a commit that was looked up. countVerdict counts those that stay unknown.
func (g *Gateway) countOutcome(o commitOutcome, v pgsession.Verdict) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if o == outcomeCommitted {
		g.losses.committed++
	} else if o == outcomeNotCommitted && !v.InDoubt() {
		g.losses.notCommitted++
	}
}

// scheduleLossLog logs the losses of the next second together. The caller holds g.mu, and is about to count one.
func (g *Gateway) scheduleLossLog() {
	// Only the first loss since the last entry starts a timer, and only if there has been a primary for a while. Just
	// after a change of primary, the entry for that change covers it.
	if g.losses.all == g.loggedLosses.all && g.loggedPrimary.Node != "" && time.Since(g.primarySince) >= maxMoverWait {
		time.AfterFunc(maxMoverWait, func() {
			if g.Primary() != "" { // otherwise the next primary's arrival does it
				g.logLosses()
			}
		})
	}
}

// countVerdict counts a session that has lost its server.
func (cs *clientSession) countVerdict(v pgsession.Verdict) {
	// Over is why the session ends, and Tell what its client is sent.
	if left := v.Over != "" && v.Tell == nil; !left { // a client that had disconnected has lost nothing
		cs.countLoss(v.Over != "", v.InDoubt())
	}
}

func (cs *clientSession) countLoss(ended, inDoubt bool) {
	if cs.port != ToPrimary {
		return
	}
	g := cs.g
	g.mu.Lock()
	defer g.mu.Unlock()
	g.scheduleLossLog()
	g.losses.all++
	if ended {
		g.losses.ended++
	}
	if inDoubt {
		g.losses.inDoubt++
	}
}

// countEnded counts a session that could not be resumed. An undecided one has had no verdict, and is in doubt.
func (g *Gateway) countEnded(undecided bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.losses.ended++
	if undecided {
		g.losses.all++
		g.losses.inDoubt++
	}
}

// logLosses logs what became of the sessions that have lost their server since the last call.
func (g *Gateway) logLosses() {
	g.mu.Lock()
	now, was := g.losses, g.loggedLosses
	g.loggedLosses = now
	g.mu.Unlock()
	if all := now.all - was.all; all > 0 {
		ended := min(now.ended-was.ended, all)
		g.opt.Log.Info("sessions after the change of primary", "kept", all-ended, "ended", ended,
			"committed", now.committed-was.committed, "not_committed", now.notCommitted-was.notCommitted, "in_doubt", now.inDoubt-was.inDoubt)
	}
}
