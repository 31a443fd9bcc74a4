// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"maps"
	"time"

	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/internal/pgsession"
)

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
	v, alone := &view.Gateway{Name: g.opt.Name, Open: g.preparing, HBA: g.opt.HBA}, 0
	pinned := map[string]int{}
	for _, cs := range g.sessions {
		if cs.inTransaction.Load() {
			v.Open++
		}
		if cs.detached.Load() {
			alone++
		}
		if why := cs.pinnedBy.Load(); why != nil {
			pinned[pgsession.PinLabel(*why)]++
		}
	}
	if len(pinned) > 0 {
		v.Pinned = pinned
	}
	for d, p := range g.ports {
		if p.Clients, p.Waiting = g.m.Count(PortKind(d)); PortKind(d) == ToPrimary {
			p.Clients += alone
		}
		p.Refused = maps.Clone(p.Refused)
		v.Ports = append(v.Ports, p)
	}
	return v
}

// requestStatsReport makes every link send the gateway's statistics at once if the primary is draining. The caller
// holds g.mu.
func (g *Gateway) requestStatsReport() {
	if g.primaryDraining.Load() {
		for _, l := range g.links {
			l.statsDue = true
			notify(l.due)
		}
	}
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

// sessionLosses counts the preserved sessions that have lost their server.
type sessionLosses struct{ all, ended, inDoubt int }

// countVerdict counts a session that has lost its server.
func (g *Gateway) countVerdict(v pgsession.Verdict) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if v.Over != "" && v.Tell == nil { // its client has left
		return
	}
	g.losses.all++
	if v.Over != "" {
		g.losses.ended++
	}
	if v.InDoubt() {
		g.losses.inDoubt++
	}
}

// countEnded counts a session that could not be resumed. An undecided one has had no verdict, and is in doubt.
func (g *Gateway) countEnded(undecided bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.losses.ended++; undecided {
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
		g.opt.Log.Info("sessions after the change of primary", "kept", all-ended, "ended", ended, "in_doubt", now.inDoubt-was.inDoubt)
	}
}
