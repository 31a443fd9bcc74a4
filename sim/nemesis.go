// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// nemesis carries out a plan.
type nemesis struct {
	w     *World
	rng   *rand.Rand // of the present fault
	stop  bool
	wiped int
}

func (m *nemesis) chance(p float64) bool { return m.rng.Float64() < p }

func (m *nemesis) between(a, b time.Duration) time.Duration {
	return a + time.Duration(m.rng.Int64N(int64(b-a)))
}

func (m *nemesis) begin(p Plan) {
	for _, f := range p.Faults {
		m.w.after(f.At, func() { m.inject(f) })
	}
}

func (m *nemesis) inject(f Fault) {
	if m.stop {
		return
	}
	n := m.w.nodes[f.Node]
	if p := m.w.serving(); p != nil && f.Primary {
		n = p
	}
	m.rng = rand.New(rand.NewPCG(f.Seed, 1))
	for _, k := range slices.Concat(faultKinds, operatorKinds) {
		if k.name == f.Kind {
			m.w.note("nemesis", "%s %s", f.Kind, n.name)
			k.do(m, n)
		}
	}
}

func (m *nemesis) randomDelay() time.Duration {
	if m.chance(0.5) {
		return m.between(20*time.Millisecond, time.Second)
	}
	return m.between(time.Second, 10*time.Second)
}

// undoLater undoes a fault, unless everything has been healed meanwhile.
func (m *nemesis) undoLater(fn func()) {
	m.w.after(m.randomDelay(), func() {
		if !m.stop {
			fn()
		}
	})
}

// heal ends every fault.
func (m *nemesis) heal() {
	m.stop = true
	m.w.faults, m.w.busy = false, 0
	m.w.note("nemesis", "heals everything")
	m.w.net.heal()
	if e := m.w.gateway; e != nil {
		e.heal()
	}
	for _, n := range m.w.nodes {
		n.vol.disk.heal()
		n.thaw()
	}
	m.finishUpdate()
	m.restartAndRepair()
}

// finishUpdate completes an update that has begun.
func (m *nemesis) finishUpdate() {
	updated := func(n *node) bool { return n.program.Level == nextLevel }
	if !slices.ContainsFunc(m.w.nodes, updated) {
		return
	}
	for _, n := range m.w.nodes {
		n.program.Level = nextLevel
		if n.life != nil && n.life.program != n.program {
			n.kill()
		}
	}
}

// restartAndRepair stands for the restart policy of the containers, and for the operator. It empties a volume that the
// cluster refuses, and all of them if the log reports that the cluster never began (rule F100). It ends a pause of
// failover, and whatever else waits for a person.
func (m *nemesis) restartAndRepair() {
	s := m.w.check.newest
	if slices.ContainsFunc(m.w.nodes, func(n *node) bool { return n.life != nil && n.life.m != nil && n.life.m.View().Rule == "F100" }) {
		for _, n := range m.w.nodes {
			n.wipe()
		}
	}
	for _, n := range m.w.nodes {
		if s != nil {
			mb := s.Member(n.vol.inc)
			if mb != nil && (mb.Quarantined || (n.life != nil && !mb.Follows(n.life.boots))) {
				n.wipe()
			}
			m.addAgain(n)
			m.resumeReplay(s, n)
			m.giveUpLostCommits(s, n)
		}
		n.start()
	}
	if s != nil && s.Paused { // every node is asked, because one with a new volume cannot do it yet
		for _, n := range m.w.nodes {
			m.pause(n, false)
		}
	}
	m.w.after(500*time.Millisecond, m.restartAndRepair)
}

// resumeReplay ends a user's pause of replay where it keeps a standby out of the durability set. Within the set, the
// product has to cope with it.
func (m *nemesis) resumeReplay(s *cluster.State, n *node) {
	l := n.life
	if l == nil || l.pg == nil || s.InSets(n.vol.inc) {
		return
	}
	p := l.pg
	if !p.paused && !p.reader {
		return
	}
	l.runOrDefer(byPostgres, func() {
		if !p.dead {
			p.unblock()
		}
	})
}

// giveUpLostCommits fails over by force if an asynchronous cluster waits for WAL that a fault has destroyed.
func (m *nemesis) giveUpLostCommits(s *cluster.State, n *node) {
	waitsForPrimary := n.life != nil && n.life.m != nil && n.life.m.View().Rule == "F245"
	if !waitsForPrimary {
		return
	}
	primary := m.w.volume(s.Primary())
	if primary == nil || primary.pg.tampered {
		m.request(n, cluster.Request{Op: cluster.OpFailover, MayLose: true})
	}
}
