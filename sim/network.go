// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"cmp"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/raft"
)

// Times of the simulated transport.
const (
	linkSilence = 3 * time.Second
	dialEvery   = 60 * time.Millisecond
)

// network connects the nodes: the links between their PID 1s, and the replication of Postgres.
type network struct {
	w       *World
	conns   [][]*conn // by dialler, by other
	cut     [][]bool  // packets from i to j are lost: links of PID 1
	cutPG   [][]bool  // the same for replication
	closed  [][]bool  // i gets no new connection to the Postgres of j, while those that are open go on
	delay   [][]time.Duration
	out, in []wire // by node
	envs    int    // delivered
}

// conn is a link, dialled by from. Frames go both ways in reality; here each node sends on the one it dialled.
type conn struct {
	from, to *container
	held     []frame // sent while cut: TCP repeats them after the cut
	last     time.Duration
	since    time.Duration // since when it is silent; zero: it is not
	jam      int           // the size of a held frame that was too large for the path; zero: none
	closed   bool
}

// frame is a raft message or an envelope; every wireEach-th of those goes through its encoding.
type frame struct {
	raft []byte
	env  *cluster.Envelope
}

func (f frame) size() int {
	if f.env != nil {
		return len(f.env.Encode())
	}
	return len(f.raft)
}

const wireEach = 16

// maxDelay bounds how long a frame is on its way. A busy machine multiplies delays, but a real link would be closed and
// dialled again.
const maxDelay = 10 * time.Second

func newNetwork(w *World, n int) *network {
	t := &network{w: w, out: make([]wire, n), in: make([]wire, n)}
	for range n {
		t.conns = append(t.conns, make([]*conn, n))
		t.cut = append(t.cut, make([]bool, n))
		t.cutPG = append(t.cutPG, make([]bool, n))
		t.closed = append(t.closed, make([]bool, n))
		t.delay = append(t.delay, make([]time.Duration, n))
	}
	return t
}

func (t *network) anyCut(i, j int) bool { return t.cut[i][j] || t.cut[j][i] }

// started dials every other node for as long as the container runs.
func (t *network) started(n *node) {
	l := n.life
	for _, o := range t.w.nodes {
		if o != n {
			l.after(byAgent, t.w.between(time.Millisecond, dialEvery), func() { t.dial(l, o) })
		}
	}
}

func (t *network) dial(l *container, o *node) {
	defer func() { l.after(byAgent, t.w.between(dialEvery/2, dialEvery), func() { t.dial(l, o) }) }()
	i, j := l.n.idx, o.idx
	if c := t.conns[i][j]; c != nil {
		if c.from.removalReasonAt(c.to) != "" || c.to.removalReasonAt(c.from) != "" {
			t.close(c, nil)
			return
		}
		t.watch(c)
		return
	}
	p := o.life
	if p == nil || p.silent() || t.anyCut(i, j) || l.exitIfOutdatedBy(p) || p.exitIfOutdatedBy(l) || !p.acceptsLinkFrom(l) || !l.acceptsLinkFrom(p) || p.removalReasonAt(l) != "" {
		return
	}
	if why := l.removalReasonAt(p); why != "" {
		if l.m != nil && p.fsm.State().WasRemoved(l.vol.inc) {
			l.post(agent.Removed{Why: why})
		}
		return
	}
	c := &conn{from: l, to: p}
	t.conns[i][j] = c
	l.after(byAgent, t.w.us(500, 3000), func() {
		if c.closed {
			return
		}
		l.post(agent.LinkUp{Inc: p.vol.inc, Name: o.name, Boot: p.boot, Out: true, Host: string(o.name), HeldTwice: true})
	})
	p.after(byAgent, t.w.us(500, 3000), func() {
		if !c.closed {
			p.post(agent.LinkUp{Inc: l.vol.inc, Name: l.n.name, Boot: l.boot, HeldTwice: true})
		}
	})
}

// exitIfOutdatedBy exits the container if the peer's Hello shows that this program is too old for the cluster
// (PROTOCOL 2.5.c).
func (l *container) exitIfOutdatedBy(o *container) bool {
	return o.fsm.State() != nil && l.exitIfOutdated(l.program.Meets(o.fsm.State().Needs()))
}

// removalReasonAt returns why the peer no longer counts this node as a member, or "" (PROTOCOL 9.13).
func (l *container) removalReasonAt(o *container) string {
	s := o.fsm.State()
	if s == nil {
		return ""
	}
	why, _ := s.LinkRefusal(l.n.name, l.vol.inc, o.core != nil && o.core.Role().Leader != 0)
	return why
}

// acceptsLinkFrom refuses links of nodes that have restarted since, and of volumes that were rolled back
// (PROTOCOL 1.13).
func (l *container) acceptsLinkFrom(o *container) bool {
	return l.w.opt.Mutant == MutantOldBoot || l.fsm.MayLink(o.vol.inc, o.boots)
}

// watch closes a link that has been silent for too long, on both sides. That is not evidence.
func (t *network) watch(c *conn) {
	i, j := c.from.n.idx, c.to.n.idx
	if !t.anyCut(i, j) && !c.to.silent() && !c.to.dead && t.path(c.from.n, c.to.n).passes(c.jam) {
		if c.since != 0 {
			c.since, c.jam = 0, 0
			t.flush(c)
		}
		return
	}
	if c.since == 0 {
		c.since = t.w.now
	}
	if t.w.now >= c.since+t.w.opt.Mutant.silence() {
		if t.w.opt.Mutant == MutantEvidence {
			t.close(c, &cluster.Evidence{Inc: c.to.vol.inc, Boot: c.to.boot, HeldTwice: true})
		}
		t.close(c, nil)
		return
	}
	if c.to.dead && !t.anyCut(i, j) { // the far end answers with a reset now
		t.close(c, &cluster.Evidence{Inc: c.to.vol.inc, Boot: c.to.boot, HeldTwice: true})
	}
}

func (t *network) close(c *conn, ev *cluster.Evidence) {
	if c.closed {
		return
	}
	c.closed = true
	i, j := c.from.n.idx, c.to.n.idx
	if t.conns[i][j] == c {
		t.conns[i][j] = nil
	}
	c.from.postIfRunning(agent.LinkDown{Inc: c.to.vol.inc, Boot: c.to.boot, Out: true, Evidence: ev})
	c.to.postIfRunning(agent.LinkDown{Inc: c.from.vol.inc, Boot: c.from.boot})
}

// ended closes the links of a container that ended: with a goodbye, or as a death that peers can prove.
func (t *network) ended(l *container, planned bool) {
	for _, o := range t.w.nodes {
		if o == l.n {
			continue
		}
		i, j := o.idx, l.n.idx
		if c := t.conns[j][i]; c != nil && c.from == l { // ours to them
			if t.anyCut(i, j) {
				c.closed = true
				t.conns[j][i] = nil
				c.to.after(byAgent, linkSilence, func() {
					c.to.post(agent.LinkDown{Inc: l.vol.inc, Boot: l.boot})
				})
			} else {
				t.w.after(t.w.us(500, 3000), func() { t.close(c, nil) })
			}
		}
		c := t.conns[i][j]
		if c == nil || c.to != l || t.anyCut(i, j) {
			continue // a cut link ends by silence, or by a reset when it is healed
		}
		var ev *cluster.Evidence
		if !planned {
			ev = &cluster.Evidence{Inc: l.vol.inc, Boot: l.boot, HeldTwice: true}
		}
		t.w.after(t.w.us(2000, 10000), func() { t.close(c, ev) })
	}
}

// send hands a frame to the link that from dialled; without one it is dropped.
func (t *network) send(from *container, to cluster.Incarnation, f frame) {
	for j, c := range t.conns[from.n.idx] {
		if c != nil && c.to.vol.inc == to {
			t.sendNode(from, t.w.nodes[j], f)
			return
		}
	}
}

// sendNode is send to whoever has a name.
func (t *network) sendNode(from *container, to *node, f frame) {
	i, j := from.n.idx, to.idx
	c := t.conns[i][j]
	if c == nil || c.closed || c.from != from {
		return
	}
	if t.cut[i][j] || (c.since != 0 && len(c.held) > 0) {
		if len(c.held) < 4096 {
			c.held = append(c.held, f)
		}
		return
	}
	t.deliver(c, f, 0)
}

func (t *network) flush(c *conn) {
	held := c.held
	c.held = nil
	d := t.w.us(0, 200000)
	for _, f := range held {
		t.deliver(c, f, d)
	}
}

func (t *network) deliver(c *conn, f frame, extra time.Duration) {
	if p := t.path(c.from.n, c.to.n); !p.perfect() {
		size := f.size()
		if c.jam != 0 || !p.passes(size) {
			c.held, c.jam, c.since = append(c.held, f), cmp.Or(c.jam, size), cmp.Or(c.since, t.w.now)
			return
		}
		extra += p.carry(size, false)
	}
	d := t.w.us(50, 500) + extra + t.delay[c.from.n.idx][c.to.n.idx]
	if t.w.faults && t.w.chance(0.002) {
		d += t.w.us(1000, 300000)
	}
	at := max(t.w.now+min(d, maxDelay), c.last+time.Microsecond)
	c.last = at
	t.w.at(at, func() { c.to.runOrDefer(byAgent, func() { c.receive(t, f) }) })
}

func (c *conn) receive(t *network, f frame) {
	switch {
	case c.closed:
	case t.cut[c.from.n.idx][c.to.n.idx]:
		c.held = append(c.held, f)
	case f.raft != nil:
		if c.to.core == nil {
			return
		}
		m, err := raft.Decode(c.to.clusterID(), f.raft)
		if err != nil {
			t.w.check.fail("raft", "%v", err)
			return
		}
		_ = c.to.core.Step(m)
		c.to.pumpRaft()
	default:
		env := *f.env
		t.envs++
		if t.envs%wireEach == 0 {
			var err error
			if env, err = cluster.DecodeEnvelope(f.env.Encode()); err != nil {
				t.w.check.fail("wire", "%v", err)
				return
			}
		}
		switch {
		case c.to.forming != nil && c.to.forming.succession != nil:
			c.to.hearWithoutLog(env)
			return
		case c.to.forming != nil:
			if env.Offer == nil && env.Genesis == nil {
				return
			}
		case env.Offer != nil:
			c.to.answerOffer(*env.Offer)
			return
		case env.Genesis != nil || env.ClusterID != c.to.clusterID():
			return
		case env.Join != nil:
			if s, name := c.to.fsm.State(), env.Join.Member.Name; s == nil || !s.MayJoin(name, slices.Contains(c.to.n.peers, name)) {
				return
			}
		}
		c.to.post(agent.Received{From: c.from.vol.inc, Boot: c.from.boot, Env: env})
	}
}

// heal ends every cut and impairment.
func (t *network) heal() {
	clear(t.out)
	clear(t.in)
	for i := range t.cut {
		clear(t.cut[i])
		clear(t.cutPG[i])
		clear(t.closed[i])
		clear(t.delay[i])
	}
}
