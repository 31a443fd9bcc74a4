// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/agent/form"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/raft"
)

// forming is the state of a container whose volume has no raft state: it forms a cluster with every listed peer, or
// finds one that exists (PROTOCOL 9.2, 9.5).
type forming struct {
	f      *form.Former
	up     []agent.LinkUp
	saving bool

	succession *form.Succession // instead of f, if its raft state is corrupt
}

const formEvery = 50 * time.Millisecond

// form starts a container on a volume without raft state.
func (l *container) form() {
	v := l.vol
	l.forming = &forming{}
	if v.genesis != nil { // the last start ended between writing this and raft's state
		l.createRaftState()
		return
	}
	o := cluster.Offer{Name: l.n.name, Inc: v.inc, Witness: l.n.witness, Learner: l.n.learner, Priority: l.n.priority(), Settings: l.w.formation, Program: l.program}
	o.Settings.Peers = l.n.peers
	if v.pg.kind == cluster.DiskPresent {
		o.HasData, o.System = true, v.pg.system
	}
	l.writeDurably("offer", func() {
		l.forming.f = form.New(o, l.localTime(), 0)
		l.offer()
	})
}

// writeDurably simulates writing and fsyncing a file.
func (l *container) writeDurably(what string, then func()) {
	l.fsync(byAgent, 200, 3000, func() {
		if l.vol.broken() {
			l.diskFailed(what)
			return
		}
		then()
	})
}

// offer is the loop of a node that forms a cluster.
func (l *container) offer() {
	f := l.forming
	if f == nil || f.saving {
		return
	}
	var linked []cluster.NodeName
	for _, up := range f.up {
		linked = append(linked, up.Name)
	}
	if env, to, due := f.f.Offer(l.localTime(), linked...); due {
		for _, name := range to {
			if o := l.w.nodeNamed(string(name)); o != nil {
				l.w.net.sendNode(l, o, frame{env: &env})
			}
		}
	}
	l.checkFormed()
	l.after(byAgent, formEvery, l.offer)
}

// checkFormed asks whether there is a cluster by now.
func (l *container) checkFormed() {
	f := l.forming
	r := f.f.Result()
	if r == nil || f.saving {
		return
	}
	f.saving = true
	g := r.Genesis()
	l.writeDurably("genesis", func() {
		l.vol.genesis = &g
		l.note("belongs to cluster %.8s from now on, as a founding member: %v", g.ClusterID, len(g.State) > 0)
		l.w.check.checkFormation(l, g.ClusterID)
		l.createRaftState()
	})
}

// createRaftState makes the raft state that goes with the genesis.
func (l *container) createRaftState() {
	l.writeDurably("raft state", func() {
		if err := l.vol.createRaftLog(l.n.learner); err != nil {
			l.w.check.fail("raft", "%s: %v", l.n.name, err)
			return
		}
		f := l.forming
		l.forming = nil
		l.startAgent()
		for _, up := range f.up {
			l.post(up)
		}
	})
}

func (v *volume) createRaftLog(learner bool) error {
	var voters []uint64
	g := *v.genesis
	if learner {
		g.State = nil
	}
	if len(g.State) > 0 {
		s, err := cluster.DecodeState(g.State)
		if err != nil {
			return err
		}
		for _, i := range s.Voters() {
			voters = append(voters, uint64(i))
		}
	}
	m, err := raft.NewMemStore(voters, g.State)
	if err != nil {
		return err
	}
	v.store = newStore(m, &v.disk)
	return nil
}

// handleWhileForming takes an event of the time before there is a machine.
func (l *container) handleWhileForming(e agent.Event) {
	f := l.forming
	switch e := e.(type) {
	case agent.LinkUp:
		f.up = append(f.up, e)
	case agent.LinkDown:
		f.up = slices.DeleteFunc(f.up, func(up agent.LinkUp) bool { return up.Inc == e.Inc && up.Out == e.Out })
		if f.f != nil {
			f.f.RemovePeer(e.Inc)
		}
	case agent.Received:
		if f.f != nil {
			f.f.Received(e.Env)
		}
	case agent.StopRequested:
		l.end(true)
	}
}

// answerOffer tells a node that would form a cluster that there is one already.
func (l *container) answerOffer(o cluster.Offer) {
	g := l.vol.genesis
	env := cluster.Envelope{ClusterID: g.ClusterID, From: l.vol.inc, Boot: l.boot, Genesis: g.For(o.Inc)}
	if n := l.w.nodeNamed(string(o.Name)); n != nil {
		l.w.net.sendNode(l, n, frame{env: &env})
	}
}
