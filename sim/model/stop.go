// SPDX-License-Identifier: Apache-2.0

package model

import "github.com/pgquorum/pgquorum/cluster"

// In a world with Stops, any node may be told to stop. It announces that, works on as before, and exits at any later
// time. A primary's switchover is one of the elections that may always begin. The durability set changes only as the
// product's MembershipTable decides: a standby that stops leaves it, and one that is back joins it (3.4.a, 9.8).

// stopSuccessors yields the successors by the steps of node i's stop.
func (m *Model) stopSuccessors(s *state, i int) {
	switch {
	case s.nodes[i].stopping == 1:
		m.try(s, act(doCrash, i, byExit), func(t *state) bool { return m.exit(t, i) })
	case s.left.crashes > 0:
		m.try(s, act(doCrash, i, bySignal), func(t *state) bool { return m.announceStop(t, i) })
	}
	if m.mut == UnlistedWithoutRaft {
		m.try(s, act(doReload, i, 0), func(t *state) bool { return m.unlistStopping(t, i) })
	}
}

// announceStop tells node i to stop.
func (m *Model) announceStop(s *state, i int) bool {
	s.left.crashes--
	s.nodes[i].stopping = 1
	return true
}

// exit ends the PID 1 of a node that has announced its stop.
func (m *Model) exit(s *state, i int) bool {
	s.nodes[i].die()
	return true
}

// changeByTable proposes the change of durability that the raft leader decides on, if there is one.
func (m *Model) changeByTable(s *state) bool {
	p := m.newest(s)
	if p.phase != cluster.PhasePromoted || p.pending {
		return false
	}
	c := cluster.Decide(cluster.MembershipTable(), m.membershipView(s)).Outcome.Command
	if c == nil || c.ChangeD == nil {
		return false
	}
	s.left.changes--
	m.checkStops(s, p.set, setOf(c.ChangeD.D.Set))
	return m.canCommit(s) && m.appendEntry(s, m.cache.applyNow(p.state, *c, 0))
}

// membershipView is what a raft leader knows that has each node's last status, and has waited for StopSkew. Commits have
// not waited for cluster.MinDegrade yet, and nobody is missed. The world "two and a witness" drops a standby at any moment, which
// covers every timing of 3.4 and 3.4.b.
func (m *Model) membershipView(s *state) *cluster.LeaderView {
	p := m.newest(s)
	v := &cluster.LeaderView{State: p.state, Degrade: cluster.DegradeAuto, EpochAge: longWait, StopsAloneFor: cluster.StopSkew}
	for i := range m.Nodes {
		v.Peers = append(v.Peers, cluster.PeerView{Inc: s.id(i).inc(), Linked: s.nodes[i].up == 1, LinkAge: longWait, Status: m.statusOf(s, i)})
	}
	return v
}

// statusOf is the last status of node i, as far as the membership table reads it.
func (m *Model) statusOf(s *state, i int) *cluster.Status {
	n, p := &s.nodes[i], m.newest(s)
	isPrimary := s.id(i) == p.primary
	status := &cluster.Status{
		Epoch: cluster.Epoch(n.upstreamEpoch), Streaming: n.upstream != 0, Serving: n.gate == 1, Checkpoint: true,
		Leaving: n.stopping == 1 && (m.mut != DroppedWhilePrimaryStops || !isPrimary),
	}
	if !isPrimary || n.pg != pgReadWrite {
		return status
	}
	status.Role = cluster.RoleServing
	for f := range m.Nodes {
		if o := &s.nodes[f]; int(o.upstream) == i+1 && o.upstreamEpoch == p.epoch {
			name := cluster.SyncName(nodeName(s.id(f)), s.id(f).inc(), cluster.Epoch(p.epoch))
			status.Senders = append(status.Senders, cluster.Sender{App: name, State: "streaming"})
		}
	}
	return status
}

// checkStops checks a change of the durability set: a node leaves it only if it is the only one that stops or is down,
// and none joins it that stops.
func (m *Model) checkStops(s *state, from, to set) {
	var stopping, down set
	for i := range m.Nodes {
		switch n := &s.nodes[i]; {
		case n.stopping == 1:
			stopping |= s.id(i).set()
		case n.up == 0:
			down |= s.id(i).set()
		}
	}
	leaving, joining := from&^to, to&^from
	leavesAlone := leaving == stopping && down == 0
	if (leaving != 0 && !leavesAlone) || joining&stopping != 0 {
		m.fail(s, brokenPair)
	}
}

// unlistStopping has a mutant's primary i wait no more for a standby that has announced its stop, without a word to raft.
func (m *Model) unlistStopping(s *state, i int) bool {
	n := &s.nodes[i]
	for f := range m.Nodes {
		if n.list.has(s.id(f)) && s.nodes[f].stopping == 1 {
			n.list, n.k = 0, 0
			return true
		}
	}
	return false
}
