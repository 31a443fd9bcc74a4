// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
)

type faultKind struct {
	name string
	do   func(*nemesis, *node)
}

// faultKinds lists everything that can go wrong.
var faultKinds = []faultKind{
	{name: "kill", do: (*nemesis).kill},
	{name: "kill and restart at once", do: (*nemesis).bounce},
	{name: "kill postgres", do: (*nemesis).killPostgres},
	{name: "freeze", do: (*nemesis).freeze},
	{name: "stall all", do: (*nemesis).stallAll},
	{name: "stall the others", do: (*nemesis).stallOthers},
	{name: "starve", do: (*nemesis).starveAll},
	{name: "stop pid 1", do: (*nemesis).stopPID1},
	{name: "hang postgres", do: (*nemesis).hangPostgres},
	{name: "stop postmaster", do: (*nemesis).stopPostmaster},
	{name: "isolate", do: (*nemesis).isolate},
	{name: "split", do: (*nemesis).split},
	{name: "slow link", do: (*nemesis).slowLink},
	{name: "cut one way", do: (*nemesis).cutOneWay},
	{name: "cut both ways", do: (*nemesis).cutBoth},
	{name: "cut links only", do: (*nemesis).cutLinks},
	{name: "cut replication", do: (*nemesis).cutReplication},
	{name: "close a link", do: (*nemesis).closeLink},
	{name: "forge resets", do: (*nemesis).forgeResets},
	{name: "stop", do: (*nemesis).gracefulStop},
	{name: "stop all", do: (*nemesis).stopAll},
	{name: "kill all", do: (*nemesis).killAll},
	{name: "reboot", do: (*nemesis).reboot},
	{name: "switchover", do: (*nemesis).switchover},
	{name: "pause", do: func(m *nemesis, n *node) { m.pause(n, m.chance(0.3)) }},
	{name: "set lease", do: (*nemesis).setLease},
	{name: "wipe", do: (*nemesis).wipe},
	{name: "roll back", do: (*nemesis).rollBack},
	{name: "slow disk", do: (*nemesis).slowDisk},
	{name: "busy machine", do: (*nemesis).busy},
	{name: "hung disk", do: (*nemesis).hungDisk},
	{name: "full disk", do: (*nemesis).fullDisk},
	{name: "tight disk", do: (*nemesis).tightDisk},
	{name: "block replay", do: (*nemesis).blockReplay},
	{name: "remove wal", do: (*nemesis).removeWAL},
	{name: "unasked promotion", do: (*nemesis).promote},
	{name: "update", do: (*nemesis).rollingUpdate},
	{name: "remove", do: (*nemesis).remove},
	{name: "delay packets", do: (*nemesis).delayPackets},
	{name: "lose packets", do: (*nemesis).losePackets},
	{name: "limit bandwidth", do: (*nemesis).limitBandwidth},
	{name: "lose large packets", do: (*nemesis).loseLargePackets},
	{name: "throttle disk", do: (*nemesis).throttleDisk},
	{name: "reset wal", do: (*nemesis).resetWAL},
}

func (m *nemesis) kill(n *node) {
	n.kill()
	m.undoLater(n.start)
}

func (m *nemesis) bounce(n *node) {
	n.kill()
	m.w.after(m.between(time.Millisecond, 150*time.Millisecond), n.start)
}

// reboot restarts the kernel of a host: everything that was not fsynced may be lost.
func (m *nemesis) reboot(n *node) {
	n.kill()
	n.vol.served = false
	m.undoLater(n.start)
}

func (m *nemesis) killPostgres(n *node) {
	l := n.life
	if l == nil || l.frozen || l.pg == nil {
		return
	}
	if p := l.pg; p.rw && m.chance(0.5) {
		p.orphan()
		return
	}
	l.pgExits("crashed")
}

// orphan kills the postmaster and leaves its backends alive.
func (p *postgres) orphan() {
	p.l.note("postmaster killed, its backends live on")
	p.orphaned = true
	p.l.after(byAgent, p.w.us(100, 3000), func() { p.l.post(agent.Exited{Why: "postmaster killed"}) })
}

func (m *nemesis) freeze(n *node) {
	n.freeze()
	m.undoLater(n.thaw)
}

func (m *nemesis) stopPID1(n *node) {
	n.stopProcess(byAgent, "PID 1")
	m.undoLater(n.thaw)
}

func (m *nemesis) isolate(n *node) {
	for _, o := range m.w.nodes {
		if o != n {
			m.cut(n.idx, o.idx, true, true)
			m.cut(o.idx, n.idx, true, true)
		}
	}
}

func (m *nemesis) cut(i, j int, links, pg bool) {
	t := m.w.net
	t.cut[i][j] = t.cut[i][j] || links
	t.cutPG[i][j] = t.cutPG[i][j] || pg
	m.undoLater(func() { t.cut[i][j], t.cutPG[i][j] = t.cut[i][j] && !links, t.cutPG[i][j] && !pg })
}

// split divides the nodes into two groups that do not reach each other.
func (m *nemesis) split(*node) {
	side := make([]bool, len(m.w.nodes))
	for i := range side {
		side[i] = m.chance(0.5)
	}
	for i := range side {
		for j := range side {
			if side[i] != side[j] {
				m.cut(i, j, true, true)
			}
		}
	}
}

// slowLink delays what one node sends to another. The order stays the same.
func (m *nemesis) slowLink(n *node) {
	t, i, j := m.w.net, n.idx, m.other(n).idx
	t.delay[i][j] = m.between(50*time.Millisecond, 900*time.Millisecond)
	m.undoLater(func() { t.delay[i][j] = 0 })
}

func (m *nemesis) other(n *node) *node {
	if len(m.w.nodes) == 1 {
		return n
	}
	return m.w.nodes[(n.idx+1+m.rng.IntN(len(m.w.nodes)-1))%len(m.w.nodes)]
}

func (m *nemesis) cutOneWay(n *node) { m.cut(n.idx, m.other(n).idx, true, m.chance(0.5)) }

func (m *nemesis) cutBoth(n *node) {
	o := m.other(n)
	pg := m.chance(0.5)
	m.cut(n.idx, o.idx, true, pg)
	m.cut(o.idx, n.idx, true, pg)
}

// cutLinks cuts the links of a node's PID 1, but not its replication.
func (m *nemesis) cutLinks(n *node) {
	for _, o := range m.w.nodes {
		if o != n {
			m.cut(n.idx, o.idx, true, false)
			m.cut(o.idx, n.idx, true, false)
		}
	}
}

func (m *nemesis) cutReplication(n *node) {
	for _, o := range m.w.nodes {
		if o != n && m.chance(0.6) {
			m.cut(n.idx, o.idx, false, true)
			m.cut(o.idx, n.idx, false, true)
		}
	}
}

// closeLink has our own code close the links of a node, which proves nothing (PROTOCOL 6.3).
func (m *nemesis) closeLink(n *node) {
	all := m.chance(0.5)
	for _, o := range m.w.nodes {
		c := m.w.net.conns[o.idx][n.idx]
		if c == nil || (!all && m.chance(0.5)) {
			continue
		}
		var ev *cluster.Evidence
		if m.w.opt.Mutant == MutantOwnClose {
			ev = &cluster.Evidence{Inc: c.to.vol.inc, Boot: c.to.boot, HeldTwice: true}
		}
		m.w.net.close(c, ev)
	}
}

// forgeResets resets every link of a node that is alive. PROTOCOL 6.7 assumes that nobody does this. It may cause stale
// reads, but must never cost an acknowledged commit.
func (m *nemesis) forgeResets(n *node) {
	l := n.life
	if l == nil {
		return
	}
	if m.w.check.isSynchronous() || m.w.mode == cluster.ModeQuorum { // in async mode evidence counts for nothing
		if l.pg != nil {
			m.w.check.forged[l.pg.epoch] = true
		}
		if s := m.w.check.newest; s != nil && s.Primary() == l.vol.inc { // its Postgres may be starting
			m.w.check.forged[s.Epoch().Epoch] = true
		}
	}
	for _, o := range m.w.nodes {
		if c := m.w.net.conns[o.idx][n.idx]; o != n && c != nil {
			ev := &cluster.Evidence{Inc: l.vol.inc, Boot: l.boot, HeldTwice: true}
			m.w.after(m.w.us(0, 5000), func() { m.w.net.close(c, ev) })
		}
		if c := m.w.net.conns[n.idx][o.idx]; o != n && c != nil {
			m.w.after(m.w.us(0, 5000), func() { m.w.net.close(c, nil) })
		}
	}
	if m.chance(0.5) {
		m.cutLinks(n)
	}
}

// gracefulStop is docker stop: SIGTERM, and SIGKILL after ten seconds.
func (m *nemesis) gracefulStop(n *node) {
	l := n.life
	if l == nil {
		return
	}
	l.runOrDefer(byAgent, func() { l.post(agent.StopRequested{}) })
	m.w.after(10*time.Second, func() {
		if !l.dead {
			l.note("did not stop in ten seconds")
			l.end(false)
		}
	})
	m.w.after(10*time.Second+m.randomDelay(), n.start)
}

// rollingUpdate restarts one node after the other with the image of the next version. Sometimes one goes back to the
// old image.
func (m *nemesis) rollingUpdate(*node) {
	at := time.Duration(0)
	for _, i := range m.rng.Perm(len(m.w.nodes)) {
		n := m.w.nodes[i]
		m.w.after(at, func() { m.replaceImage(n, nextLevel) })
		at += m.between(2*time.Second, 10*time.Second)
		if m.chance(0.3) {
			m.w.after(at, func() { m.replaceImage(n, cluster.Level) })
		}
	}
}

// replaceImage stops a container and starts it again at once, from another image.
func (m *nemesis) replaceImage(n *node, level int) {
	if m.stop {
		return
	}
	n.program.Level = level
	m.gracefulStop(n)
	old := n.life
	var ended func()
	ended = func() {
		if n.life == old && old != nil {
			m.w.after(100*time.Millisecond, ended)
			return
		}
		n.start()
	}
	ended()
}

func (m *nemesis) stopAll(*node) {
	for _, n := range m.w.nodes {
		m.gracefulStop(n)
	}
}

func (m *nemesis) killAll(*node) {
	for _, n := range m.w.nodes {
		m.w.after(m.between(0, 100*time.Millisecond), n.kill)
		m.w.after(time.Second+m.randomDelay(), n.start)
	}
}

func (m *nemesis) switchover(n *node) {
	l := n.life
	if l == nil {
		return
	}
	r := cluster.Request{ID: m.w.nextUID(), Op: "switchover"}
	if m.chance(0.5) {
		r.Target = m.other(n).name
	}
	l.runOrDefer(byAgent, func() { l.post(agent.Requested{Request: r}) })
}

func (m *nemesis) propose(n *node, c cluster.Command) {
	if l := n.life; l != nil && l.core != nil {
		l.runOrDefer(byAgent, func() {
			_ = l.core.Propose(c.Encode())
			l.pumpSoon()
		})
	}
}

func (m *nemesis) pause(n *node, on bool) {
	m.propose(n, cluster.Command{Pause: &cluster.Pause{Paused: on}})
}

func (m *nemesis) setLease(n *node) {
	m.propose(n, cluster.Command{SetLease: &cluster.SetLease{LeaseMS: cluster.LeaseMinMS + m.rng.Int64N(4000)}})
}

// wipe empties a volume, one at a time and only while the cluster is whole: no protocol survives the loss of two.
// Before there is data, any volume but the founder's may be emptied.
func (m *nemesis) wipe(n *node) {
	if (m.w.opt.Data == 1 && !n.witness) || (m.w.Healthy() != "" && (m.wiped > 0 || !m.w.isUninitialized(n))) {
		return
	}
	m.wiped++
	n.wipe()
	m.undoLater(n.start)
}

// isUninitialized reports whether there is no data anywhere, and no genesis, written or being written, that depends on
// this node.
func (w *World) isUninitialized(n *node) bool {
	held := 0
	for _, o := range w.nodes {
		if l := o.life; o != n && (l == nil || l.forming == nil || l.forming.f == nil || l.forming.f.HasOffer(n.vol.inc)) {
			held++
		}
		if o.vol.pg.kind != cluster.DiskEmpty || (o.life != nil && o.life.pg != nil) {
			return false
		}
		if g := o.vol.genesis; g != nil {
			if s, err := cluster.DecodeState(g.State); err == nil && s.Founder == n.vol.inc {
				return false
			}
		}
	}
	return held < len(w.nodes)-1
}

// rollBack replaces a volume by a copy of itself from the end of an earlier boot, if the cluster can notice that
// (PROTOCOL 1.13).
func (m *nemesis) rollBack(n *node) {
	if m.w.Healthy() != "" || len(m.w.nodes) == 1 || n.old == nil || n.old.inc != n.vol.inc {
		return
	}
	n.kill()
	if !m.rollbackDetectable(n) {
		n.start()
		return
	}
	n.vol, n.old = n.old, nil
	n.w.note(string(n.name), "volume rolled back to the end of boot %d", n.vol.boots[len(n.vol.boots)-1].Number)
	m.undoLater(n.start)
}

// rollbackDetectable reports whether the cluster can notice it: every majority that the old volume could vote in has a
// node that knows of a later boot.
func (m *nemesis) rollbackDetectable(n *node) bool {
	s := m.w.check.newest
	var unaware []cluster.Incarnation
	for _, o := range m.w.nodes {
		if o.life == nil || o.life.fsm.State() == nil || !knowsLater(o.life.fsm.State(), n) {
			unaware = append(unaware, o.vol.inc)
		}
	}
	return knowsLater(s, n) && !s.HasMajority(unaware) && !n.old.alone
}

func knowsLater(s *cluster.State, n *node) bool {
	mb := s.Member(n.old.inc)
	return mb != nil && !mb.Follows(n.old.boots)
}

// remove is an operator who removes a node, and has it back later, with an empty volume if it was removed by then.
func (m *nemesis) remove(n *node) {
	m.request(m.other(n), cluster.Request{Op: cluster.OpRemove, Target: n.name})
	m.undoLater(func() { m.addAgain(n) })
}

func (m *nemesis) request(n *node, r cluster.Request) {
	if l := n.life; l != nil {
		r.ID = m.w.nextUID()
		l.runOrDefer(byAgent, func() { l.post(agent.Requested{Request: r}) })
	}
}

// addAgain reverts the removal of a node, or adds it with an empty volume.
func (m *nemesis) addAgain(n *node) {
	s := m.w.check.newest
	if s == nil || (!s.Dismissed(n.name) && !s.WasRemoved(n.vol.inc)) {
		return
	}
	if s.WasRemoved(n.vol.inc) {
		n.wipe()
	}
	for _, o := range m.w.nodes {
		m.propose(o, cluster.Command{OrderName: &cluster.NameRequest{Name: n.name}})
	}
	n.start()
}

func (m *nemesis) slowDisk(n *node) {
	d := &n.vol.disk
	d.slow = 2 + 100*m.rng.Float64()*m.rng.Float64()
	m.undoLater(func() { d.slow = 0 })
}

// busy has everything take longer on all nodes, as when they share a machine with others.
func (m *nemesis) busy(*node) {
	m.w.busy = 2 + 60*m.rng.Float64()*m.rng.Float64()
	m.undoLater(func() { m.w.busy = 0 })
}

func (m *nemesis) hungDisk(n *node) {
	n.vol.disk.hung = max(n.vol.disk.hung, m.w.now+m.randomDelay()+m.randomDelay())
}

func (m *nemesis) fullDisk(n *node) { n.vol.disk.failWrites(m.randomDelay()) }

// tightDisk leaves enough free space for PID 1, and more or less of it for Postgres.
func (m *nemesis) tightDisk(n *node) {
	n.vol.disk.limitFreeSpace(uint64(m.rng.IntN(200))<<20, m.randomDelay()+m.randomDelay())
}

// blockReplay stops replay, by a pause or by a reader.
func (m *nemesis) blockReplay(n *node) {
	if l := n.life; l != nil && l.pg != nil && !l.pg.rw {
		if m.chance(0.5) {
			l.pg.paused = true
		} else {
			l.pg.reader = true
		}
	}
}

// removeWAL removes all but the newest WAL of the primary, as after the loss of a slot.
func (m *nemesis) removeWAL(n *node) {
	if l := n.life; l != nil && l.pg != nil {
		l.pg.d.removed = max(0, l.pg.d.flushed-m.rng.IntN(20))
	}
}

// oldest returns the position at which the kept WAL begins.
func (d *dataDir) oldest() cluster.LSN {
	if d.removed == 0 || d.removed > len(d.recs) {
		return 0
	}
	return d.recs[d.removed-1].end
}

// promote is a pg_promote() that somebody calls. Like a wipe, it takes a copy away, so it happens only if the others
// cover.
func (m *nemesis) promote(n *node) {
	if l := n.life; l != nil && l.pg != nil && !l.postgresHalted() && m.w.coveredWithout(n) {
		p := l.pg
		l.runOrDefer(byPostgres, func() { // now, while the others cover, and not when a reader ends
			if !p.dead {
				p.unblock()
			}
			p.promoteExternally()
		})
	}
}

// coveredWithout reports whether the others have enough copies for an election.
func (w *World) coveredWithout(n *node) bool {
	s := w.check.newest
	if s == nil {
		return false
	}
	var who []cluster.Incarnation
	for _, o := range w.nodes {
		v := o.vol
		m := s.Member(v.inc)
		if o != n && !o.witness && m != nil && !m.Quarantined && m.Follows(v.boots) && v.pg.kind == cluster.DiskPresent &&
			!v.pg.working && !v.pg.tampered && s.Assigned(v.pg.end().Timeline) && v.floor.Compare(v.pg.end()) <= 0 {
			who = append(who, v.inc)
		}
	}
	return s.CoveredInFull(who)
}

func (m *nemesis) hangPostgres(n *node) {
	n.stopProcess(byPostgres, "postgres")
	m.undoLater(n.thaw)
}

// stopPostmaster stops the postmaster alone.
func (m *nemesis) stopPostmaster(n *node) {
	if l := n.life; l != nil && l.pg != nil && !l.frozen {
		l.stopPostmaster()
		m.undoLater(n.thaw)
	}
}

func (l *container) stopPostmaster() {
	l.note("postmaster stopped, sessions continue")
	l.pg.postmasterStoppedAt = l.w.now
}
