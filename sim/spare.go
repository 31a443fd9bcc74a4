// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"slices"

	"github.com/pgquorum/pgquorum/gateway"
)

// spare is a kept client's login at the target of a switchover. No gate ends it, so only the gateway's machine keeps its
// client from reading or committing early (PROTOCOL 16.28).
type spare struct {
	at gateway.Target
	p  *postgres // nil: the login is under way, or has failed
}

// reviewSpares opens and closes spares as the machine says.
func (e *simGateway) reviewSpares() {
	at, announced := e.m.SpareServer()
	for _, t := range e.keptClients {
		if !e.m.KeepsSpares(t.spare.at) {
			t.spare = spare{}
		}
		if !announced || t.spare.at == at {
			continue
		}
		t.spare = spare{at: at}
		e.after(e.us(1000, 30_000), func() { // it reaches whatever runs there by then
			i := slices.IndexFunc(e.w.nodes, func(n *node) bool { return n.name == at.Node })
			if l := e.w.nodes[i].life; t.spare.at == at && l != nil && !e.cut[i] {
				t.spare.p = l.pg
				t.reportOpenTransactions()
			}
		})
	}
}

// takeSpare returns the client's spare, if its login is complete.
func (t *keptClient) takeSpare() (s spare) {
	if t.spare.p != nil {
		s = t.spare
	}
	t.spare = spare{}
	return s
}

// checkSpare is called when the machine lets a client use its connection.
func (e *simGateway) checkSpare(s spare) {
	if s.p == nil || s.p.dead {
		return
	}
	if e.adopted++; !s.p.admitted {
		e.w.check.fail("16.28", "a spare on %s gets a client before admission", s.p.l.n.name)
	}
}
