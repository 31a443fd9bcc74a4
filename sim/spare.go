// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"slices"

	"github.com/pgquorum/pgquorum/gateway"
)

// spare is a kept client's login at a standby. No gate ends it, so only the gateway's machine keeps its
// client from reading or committing early (PROTOCOL 16.28).
type spare struct {
	at gateway.Target
	p  *postgres // nil: the login is under way, or has failed

	standing bool // no switchover was announced at its login
}

// reviewSpares opens and closes spares as the machine says.
func (e *simGateway) reviewSpares() {
	servers := e.m.SpareServers()
	_, planned := e.m.SpareServer()
	for _, t := range e.keptClients {
		t.spares = slices.DeleteFunc(t.spares, func(s *spare) bool { return !e.m.KeepsSpares(s.at) })
		for _, at := range servers {
			if t.spareIndex(at) < 0 {
				t.openSpare(&spare{at: at, standing: !planned})
			}
		}
	}
}

func (t *keptClient) openSpare(s *spare) {
	e := t.e
	t.spares = append(t.spares, s)
	e.after(e.us(1000, 30_000), func() { // it reaches whatever runs there by then
		i := slices.IndexFunc(e.w.nodes, func(n *node) bool { return n.name == s.at.Node })
		if l := e.w.nodes[i].life; slices.Contains(t.spares, s) && l != nil && !e.cut[i] {
			s.p = l.pg
			t.reportOpenTransactions()
		}
	})
}

func (t *keptClient) spareIndex(at gateway.Target) int {
	return slices.IndexFunc(t.spares, func(s *spare) bool { return s.at.Link == at.Link })
}

// spareServers returns where the client's logins are complete.
func (t *keptClient) spareServers() (all []gateway.Target) {
	for _, s := range t.spares {
		if s.p != nil {
			all = append(all, s.at)
		}
	}
	return all
}

// connectSpare makes a client's spare its connection, unless that was closed meanwhile.
func (e *simGateway) connectSpare(g *gatewayClient, a gateway.Dial) {
	t := g.kept
	i := t.spareIndex(a.To)
	if i < 0 || t.spares[i].p == nil || g.try != a.Try {
		e.step(gateway.DialFailed{Client: g.id, Try: a.Try})
		return
	}
	g.spare, g.servers[a.Try] = *t.spares[i], t.spares[i].p
	t.spares = slices.Delete(t.spares, i, i+1)
	e.step(gateway.Connected{Client: g.id, Try: a.Try})
}

// checkSpare is called when the machine lets a client use its connection.
func (e *simGateway) checkSpare(s spare) {
	if s.p == nil || s.p.dead {
		return
	}
	if s.standing {
		e.adoptedStanding++
	}
	e.adopted++
	if !s.p.admitted {
		e.w.check.fail("16.28", "a spare on %s gets a client before admission", s.p.l.n.name)
	}
}
