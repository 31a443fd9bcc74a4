// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"time"

	"github.com/pgquorum/pgquorum/tools/impair"
)

func (m *nemesis) delayPackets(n *node) {
	m.impairLinks(n, impair.Link{Delay: m.between(5*time.Millisecond, 300*time.Millisecond)})
}

func (m *nemesis) losePackets(n *node) { m.impairLinks(n, impair.Link{Loss: 1 + m.rng.IntN(30)}) }

func (m *nemesis) limitBandwidth(n *node) { m.impairLinks(n, impair.Link{Kbit: 250 << m.rng.IntN(6)}) }

func (m *nemesis) loseLargePackets(n *node) {
	m.impairLinks(n, impair.Link{MTU: 576 + m.rng.IntN(900)})
}

func (m *nemesis) impairLinks(n *node, l impair.Link) {
	dir := []impair.Direction{impair.Out, impair.In, impair.Both}[m.rng.IntN(3)]
	m.degrade(n, func(n *node) { m.w.net.impair(n, dir, l) }, func(n *node) {
		for _, d := range dir.Each() {
			*m.w.net.wire(n, d) = wire{}
		}
	})
}

func (m *nemesis) throttleDisk(n *node) {
	iops := 3 << m.rng.IntN(5)
	m.degrade(n, func(n *node) { n.vol.disk.iops = iops }, func(n *node) { n.vol.disk.iops = 0 })
}

// degrade applies a fault to a node, or sometimes to all. It may last a minute, because the cluster is patient with what
// is only slow.
func (m *nemesis) degrade(n *node, apply, undo func(*node)) {
	nodes, lasts := []*node{n}, m.between(time.Second, time.Minute)
	if m.chance(0.25) {
		nodes = m.w.nodes
	}
	for _, n := range nodes {
		apply(n)
		m.w.after(lasts, func() {
			if !m.stop {
				undo(n)
			}
		})
	}
}
