// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"maps"
	"time"

	"github.com/pgquorum/pgquorum/cluster/view"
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
	v, alone := &view.Gateway{Name: g.opt.Name}, 0
	for _, cs := range g.sessions {
		if cs.inTransaction.Load() {
			v.Open++
		}
		if cs.detached.Load() {
			alone++
		}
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
