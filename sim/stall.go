// SPDX-License-Identifier: Apache-2.0

package sim

import "time"

// stallAll has all nodes stand still, as during a snapshot of their host.
func (m *nemesis) stallAll(*node) { m.stall(nil, m.between(time.Second, 8*time.Second)) }

// stallOthers has all nodes but one stand still.
func (m *nemesis) stallOthers(n *node) { m.stall(n, m.between(time.Second, 8*time.Second)) }

// stall freezes and thaws the nodes one by one, as Docker does.
func (m *nemesis) stall(except *node, d time.Duration) {
	for _, n := range m.w.nodes {
		if n == except {
			continue
		}
		m.w.after(m.between(0, 100*time.Millisecond), func() {
			if !m.stop {
				n.freeze()
			}
		})
		m.w.after(d+m.between(100*time.Millisecond, 200*time.Millisecond), n.thaw)
	}
}

// starveAll has every node wait for the CPU most of the time.
func (m *nemesis) starveAll(*node) {
	until, longest := m.w.now+m.between(2*time.Second, 30*time.Second), m.between(300*time.Millisecond, 3*time.Second)
	for _, n := range m.w.nodes {
		m.starve(n, until, longest)
	}
}

// starve lets a node run only in short slices. Most waits between them are short, and a few are nearly longest.
func (m *nemesis) starve(n *node, until, longest time.Duration) {
	if m.stop || m.w.now >= until {
		return
	}
	x := m.w.rng.Float64()
	wait := 50*time.Millisecond + time.Duration(x*x*x*float64(longest))
	l := n.life
	ours := l != nil && !l.frozen
	if ours {
		l.frozen, l.starved = true, true
	}
	m.w.after(wait, func() {
		if ours && l.starved {
			l.resume()
		}
		m.w.after(m.w.between(10*time.Millisecond, 60*time.Millisecond), func() { m.starve(n, until, longest) })
	})
}
