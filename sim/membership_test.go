// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/raft"
)

// memberOperator is an operator who adds and removes nodes.
type memberOperator struct {
	*World
	t       *testing.T
	answers map[uint64]cluster.Response
}

func newMemberOperator(t *testing.T, opt Options) *memberOperator {
	t.Helper()
	g := &memberOperator{World: newWorld(t, opt), t: t, answers: map[uint64]cluster.Response{}}
	g.watch = func(_ cluster.NodeName, a agent.Action) {
		if a, ok := a.(agent.Answer); ok {
			g.answers[a.Response.ID] = a.Response
		}
	}
	for _, n := range g.nodes {
		if !n.nonMember {
			g.after(g.between(0, 500*time.Millisecond), n.start)
		}
	}
	g.healthy()
	return g
}

func (g *memberOperator) healthy() { g.t.Helper(); healthy(g.t, g.World, 60*time.Second) }

// ask makes a request on a node, and returns the answer.
func (g *memberOperator) ask(on *node, op cluster.Op, name cluster.NodeName) cluster.Response {
	g.t.Helper()
	r := cluster.Request{ID: g.nextUID(), Op: op, Target: name}
	on.life.post(agent.Requested{Request: r})
	ok, err := g.Until(2*time.Minute, func() bool { return g.answers[r.ID].Msg != "" })
	if err != nil || !ok {
		g.t.Fatalf("seed %d: %s %s on %s: no answer, %v\n%s", g.opt.Seed, op, name, on.name, err, g.Tail())
	}
	g.trace("test", "%s %s: %+v", op, name, g.answers[r.ID])
	return g.answers[r.ID]
}

func (g *memberOperator) must(r cluster.Response) cluster.Response {
	g.t.Helper()
	if !r.OK {
		g.t.Fatalf("seed %d: %s\n%s", g.opt.Seed, r.Msg, g.Tail())
	}
	return r
}

// anyBut is a member that runs, but not n.
func (g *memberOperator) anyBut(n *node) *node {
	i := slices.IndexFunc(g.nodes, func(o *node) bool { return o != n && !o.nonMember && o.life != nil })
	return g.nodes[i]
}

func (g *memberOperator) add(n *node) {
	g.t.Helper()
	if r := g.must(g.ask(g.anyBut(n), cluster.OpAdd, n.name)); !strings.Contains(r.Msg, "PGQUORUM_PEERS=") || !strings.Contains(r.Msg, string(n.name)) {
		g.t.Errorf("after an add: %s", r.Msg)
	}
	n.nonMember = false
	n.start()
	g.healthy()
}

// remove takes a node out: one that runs or, in some seeds, one that is dead. If it is the primary, that switches over
// first.
func (g *memberOperator) remove(n *node) {
	g.t.Helper()
	if r := g.ask(g.anyBut(n), cluster.OpRemove, n.name); !r.OK {
		if g.serving() != n || !strings.Contains(r.Msg, "pgquorum switchover") {
			g.t.Fatalf("seed %d: %s\n%s", g.opt.Seed, r.Msg, g.Tail())
		}
		g.must(g.ask(n, cluster.OpSwitchover, ""))
		g.healthy()
		if g.chance(0.3) {
			n.kill()
		}
		g.must(g.ask(g.anyBut(n), cluster.OpRemove, n.name))
	}
	n.nonMember = true
	g.healthy()
}

// TestGrow: an operator makes five nodes of one, and three of five, while clients write. The removed ones stay out,
// whatever PGQUORUM_PEERS says, until they are added again.
func TestGrow(t *testing.T) {
	for seed := range uint64(6) {
		g := newMemberOperator(t, Options{Seed: seed + 1, Data: 5, Later: 4, Clients: 3})
		outsider := g.nodes[4]
		outsider.start() // under a name that nobody has added
		g.mustRun(t, 5*time.Second)
		if s := g.check.newest; len(s.Members) != 1 {
			t.Fatalf("seed %d: %d members", seed, len(s.Members))
		}
		for _, n := range g.nodes[1:] {
			g.add(n)
		}
		first := g.nodes[0] // its PGQUORUM_PEERS lists only itself
		first.wipe()
		first.start()
		g.mustRun(t, 10*time.Second) // until it has taken its own place
		g.healthy()
		first.peers = g.nodes[4].peers
		gone := []*node{first, g.nodes[3]}
		for _, n := range gone {
			g.remove(n)
		}
		for i, n := range gone {
			if n.life != nil && n.life.m.View().Removed == "" {
				t.Errorf("seed %d: %s does not know that it was removed: %s", seed, n.name, n.life.m.View().Decision)
			}
			n.kill()
			if i == 0 {
				n.wipe()
			}
			n.start()
		}
		g.mustRun(t, 10*time.Second)
		g.healthy()
		for _, n := range gone {
			if n.vol.pg.kind == cluster.DiskPresent {
				if v := n.life.m.View(); !strings.Contains(v.Removed, "pgquorum member add "+string(n.name)) {
					t.Errorf("seed %d: after its start %s reports %q", seed, n.name, v.Removed)
				}
				n.wipe()
			}
			g.add(n)
		}
	}
}

// TestTwoJoinAtOnce: the second of two newcomers does not wait for the interval at which a lost proposal is repeated.
func TestTwoJoinAtOnce(t *testing.T) {
	for seed := range uint64(4) {
		g := newMemberOperator(t, Options{Seed: seed + 1, Data: 3, Later: 2, Clients: 1})
		newcomers := g.nodes[1:]
		for _, n := range newcomers {
			g.must(g.ask(g.nodes[0], cluster.OpAdd, n.name))
		}
		for _, n := range newcomers {
			n.nonMember = false
			n.start()
		}
		for i, limit := range []time.Duration{time.Minute, 700 * time.Millisecond} {
			if ok, err := g.Until(limit, func() bool { return len(g.check.newest.Members) >= 2+i }); !ok || err != nil {
				t.Fatalf("seed %d: newcomer %d is no member after %s: %v\n%s", g.opt.Seed, i+1, limit, err, g.Tail())
			}
		}
		g.healthy()
	}
}

// TestAbsentNodeMissesAdd: a node that has seen a name removed is cut off while that name is added again. It must rejoin
// although the newcomer leads raft.
func TestAbsentNodeMissesAdd(t *testing.T) {
	g := newMemberOperator(t, Options{Seed: 1, Data: 5, Clients: 1})
	standbys := slices.DeleteFunc(slices.Clone(g.nodes), func(n *node) bool { return n == g.serving() })
	absent, newcomer := standbys[0], standbys[1]
	g.remove(newcomer)
	for _, n := range g.nodes {
		g.net.cut[absent.idx][n.idx], g.net.cut[n.idx][absent.idx] = true, true
	}
	g.mustRun(t, 10*time.Second) // until its links have ended
	g.must(g.ask(g.serving(), cluster.OpAdd, newcomer.name))
	newcomer.wipe()
	newcomer.nonMember = false
	newcomer.start()
	g.mustRun(t, 10*time.Second)
	for _, n := range g.nodes {
		n.life.core.TransferLeader(uint64(newcomer.vol.inc))
	}
	g.mustRun(t, time.Second)
	if newcomer.life.core.Role().Self != raft.Leader || !absent.life.fsm.State().Dismissed(newcomer.name) {
		t.Fatalf("the newcomer does not lead, or the absent node knows of it\n%s", g.Tail())
	}
	g.net.heal()
	g.mustRun(t, 10*time.Second)
	if absent.life.fsm.State().Member(newcomer.vol.inc) == nil {
		t.Errorf("the absent node has not caught up\n%s", g.Tail())
	}
}

// TestMutantSmaller plays a case that random seeds do not hit. Of five nodes, two are removed that alone have the last
// commits beside the primary, which dies then. They may not go before the others have these commits too.
func TestMutantSmaller(t *testing.T) {
	run := func(seed uint64, m Mutant) error {
		g := newMemberOperator(t, Options{Seed: seed, Data: 5, Clients: 8, Mutant: m})
		p := g.serving()
		var others []*node
		for _, n := range g.nodes {
			if n != p {
				others = append(others, n)
			}
		}
		for _, n := range others[:2] { // they lag
			g.net.cutPG[p.idx][n.idx], g.net.cutPG[n.idx][p.idx] = true, true
		}
		if err := g.Run(100 * time.Millisecond); err != nil {
			return err
		}
		for _, n := range others[2:] {
			others[0].life.post(agent.Requested{Request: cluster.Request{ID: g.nextUID(), Op: cluster.OpRemove, Target: n.name}})
		}
		if err := g.Run(1500 * time.Millisecond); err != nil {
			return err
		}
		p.kill()
		g.net.heal()
		return g.Run(20 * time.Second)
	}
	caught := 0
	for seed := uint64(1); seed <= 10; seed++ {
		if err := run(seed, MutantNone); err != nil {
			t.Fatalf("the unmutated build, seed %d: %v", seed, err)
		}
		if err := run(seed, MutantSmaller); err != nil {
			t.Logf("seed %d: %v", seed, err)
			caught++
		}
	}
	if caught == 0 {
		t.Error("not caught")
	}
}

// TestRemovalIsInterrupted: whatever happens while a node leaves, it is out in the end, be it a standby, a witness or a
// read replica. Only if it has become the primary, an operator has to switch over.
func TestRemovalIsInterrupted(t *testing.T) {
	shapes := []Options{{Data: 5}, {Data: 4}, {Data: 2, Witnesses: 1}, {Data: 3, Learners: 1}}
	for seed := range uint64(40) {
		opt := shapes[seed%4]
		opt.Seed, opt.Clients = seed+1, 3
		g := newMemberOperator(t, opt)
		n := g.nodes[len(g.nodes)-1]
		if g.serving() == n {
			g.must(g.ask(n, cluster.OpSwitchover, ""))
			g.healthy()
		}
		leader := g.leader()
		g.anyBut(n).life.post(agent.Requested{Request: cluster.Request{ID: g.nextUID(), Op: cluster.OpRemove, Target: n.name}})
		g.mustRun(t, g.between(0, 400*time.Millisecond))
		m := &nemesis{w: g.World, rng: g.rng}
		var down *node
		switch seed / 4 % 5 {
		case 0:
			down = g.serving()
		case 1:
			down = leader
		case 2:
			down = n
		case 3:
			m.pause(g.anyBut(n), true)
		case 4:
			m.killAll(n)
		}
		if down != nil {
			down.kill()
		}
		g.mustRun(t, g.between(0, 8*time.Second))
		if down != nil {
			down.start()
		}
		g.mustRun(t, 12*time.Second)
		if g.serving() == n {
			g.must(g.ask(n, cluster.OpSwitchover, ""))
		}
		n.nonMember = true
		g.healthy()
	}
}

// leader leads raft.
func (w *World) leader() *node {
	for _, n := range w.nodes {
		if n.life != nil && n.life.core != nil && n.life.core.Role().Self == raft.Leader {
			return n
		}
	}
	return nil
}
