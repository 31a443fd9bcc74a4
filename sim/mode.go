// SPDX-License-Identifier: Apache-2.0

package sim

import "github.com/pgquorum/pgquorum/cluster"

// followMode tracks which mode the cluster promises (PROTOCOL 3.5.c).
func (c *checker) followMode(cmd cluster.Command) {
	switch {
	case cmd.ChangeD != nil && cmd.ChangeD.D.Mode == cluster.ModeAsync:
		c.mode = cluster.ModeAsync
	case cmd.SettleD != nil:
		c.mode = cmd.SettleD.X.Mode
	}
}

// recordDenied notes the transactions on other volumes that a new primary in quorum mode would not find (PROTOCOL 17.8).
// Only a change of mode could bring them back unnoticed.
func (c *checker) recordDenied(p *postgres) {
	if c.w.mode == "" || !c.isSynchronous() {
		return
	}
	has := idsOf(p.d)
	for _, n := range c.w.nodes {
		for _, r := range n.vol.pg.recs {
			if r.id != 0 && !has[r.id] {
				c.denied[r.id] = true
			}
		}
	}
}

func (c *checker) checkDenied(e cluster.Elect, elected map[uint64]bool) {
	for id := range c.denied {
		if elected[id] && !e.Forced {
			c.fail("17.8", "epoch %d has a transaction that was found not committed", e.Epoch)
		}
	}
}
