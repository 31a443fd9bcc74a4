// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// membershipState is what this node knows about its membership beyond the replicated state.
type membershipState struct {
	requests   []*pendingRequest                     // to add or remove a member
	removed    string                                // the reason that peers give, if this volume has been removed
	mismatches map[cluster.NodeName]cluster.Mismatch // peers that answer, but do not belong with this node
}

func (s *membershipState) recordMismatch(e Mismatched) {
	s.mismatches = maps.Clone(s.mismatches) // a View may share it
	s.mismatches[e.Name] = e.Mismatch
}

func (m *Machine) registered() bool {
	me := m.st.Member(m.opt.Self)
	return me != nil && me.Boot == m.opt.Boot
}

func (m *Machine) registerBoot() {
	if me := m.st.Member(m.opt.Self); me != nil && !me.Quarantined && me.Boot != m.opt.Boot && m.raftLeader != 0 {
		m.propose("register", cluster.Command{Register: &cluster.Register{Inc: m.opt.Self, Boot: m.opt.Boot, Boots: m.opt.Boots, Program: m.opt.Program}})
	}
}

// askToJoin asks to be added to the cluster. A node that is not a member does so, even if it has no state yet
// (PROTOCOL 9.5).
func (m *Machine) askToJoin() {
	if !m.due("join", statusInterval) {
		return
	}
	j := cluster.Join{Member: m.member()}
	for _, p := range m.peers {
		if p.out && (!m.opt.Learner || p.level >= cluster.LevelLearner) { // an older version would make a learner a voter
			m.send(p.inc, cluster.Envelope{Join: &j})
		}
	}
}

func (m *Machine) member() cluster.Member {
	return cluster.Member{Inc: m.opt.Self, Name: m.opt.Name, Witness: m.opt.Witness, Learner: m.opt.Learner, Priority: m.opt.Priority, Boot: m.opt.Boot, Program: m.opt.Program}
}

// removeTimeout is how long an operator waits until a node is removed. The removal continues after the timeout.
const removeTimeout = time.Minute

// handleMemberChange begins to add or remove a member (PROTOCOL 9.13), unless that is bound to fail.
func (m *Machine) handleMemberChange(from cluster.Incarnation, r cluster.Request) {
	n, mb := r.Target, m.st.MemberNamed(r.Target)
	why := ""
	switch {
	case !n.Valid():
		why = fmt.Sprintf("%q is not a valid node name: it %s", n, cluster.NodeNameRule)
	case m.st.Level < cluster.LevelNames:
		why = msgUpdateFirst
	case r.Op == cluster.OpAdd && mb != nil && !m.st.Dismissed(n):
		why = string(n) + " is a member already; to replace it, start a container with its name and an empty volume"
	case r.Op == cluster.OpAdd && len(m.namesWith(n)) > cluster.MaxNodes:
		why = fmt.Sprintf("the cluster has %d nodes, with those that were added and have not joined yet, and no more are possible", cluster.MaxNodes)
	case r.Op == cluster.OpRemove && mb == nil && !m.st.MayJoin(n, slices.ContainsFunc(m.peers, func(p *peer) bool { return p.name == n })):
		why = string(n) + " is not a member of this cluster"
	case r.Op == cluster.OpRemove && mb != nil:
		if why = m.leaderView().RemovalBlocker(mb); why != "" {
			why = string(n) + " stays: " + why
		}
	}
	if why != "" {
		m.refuse(from, r, why)
		return
	}
	m.membership.requests = append(m.membership.requests, &pendingRequest{Request: r, from: from, began: m.now})
}

// membershipStep proposes pending member changes, and answers when they are done. Like pauseStep, it proposes once per
// raft leader.
func (m *Machine) membershipStep() {
	m.membership.requests = slices.DeleteFunc(m.membership.requests, func(o *pendingRequest) bool {
		want := cluster.NameRequest{Name: o.Target, Out: o.Op == cluster.OpRemove}
		known := slices.Contains(m.st.Names, want)
		mb := m.st.MemberNamed(o.Target)
		blocker := func() string {
			if mb == nil || !want.Out {
				return ""
			}
			return m.leaderView().RemovalBlocker(mb)
		}
		var answer cluster.Response
		switch {
		case known && !want.Out:
			answer = done(m.joinInstructions(o.Target))
		case (known && mb == nil && m.st.VotersConfirmed()) || (want.Out && o.Target == m.opt.Name && m.removalReason() != ""):
			answer = done(fmt.Sprintf("%s is removed, and its data is left unchanged; it can rejoin only after `pgquorum member add %s`", o.Target, o.Target))
		case known && m.now > o.began+removeTimeout:
			answer = unknown(fmt.Sprintf("%s is not removed yet, and will be: %s", o.Target, cmp.Or(blocker(), "see pgquorum status")))
		case !known && m.now > o.began+requestTimeout:
			answer = unknown(cmp.Or(blocker(), msgUnconfirmed))
		case !known && m.raftLeader != 0 && o.term != m.term:
			o.term = m.term
			m.emit(Propose{Command: cluster.Command{OrderName: &want}})
		}
		if answer.Outcome != "" {
			m.answer(o.from, o.ID, answer)
		}
		return answer.Outcome != ""
	})
}

// joinInstructions are what an operator has to do after adding a member.
func (m *Machine) joinInstructions(n cluster.NodeName) string {
	return fmt.Sprintf("%s may join: start a container with this hostname, an empty volume, the secrets of the others and PGQUORUM_PEERS=%s",
		n, cluster.JoinNames(m.namesWith(n), ","))
}

// namesWith are the names that the cluster has when n and all others that were added have joined.
func (m *Machine) namesWith(n cluster.NodeName) []cluster.NodeName {
	peers := []cluster.NodeName{n}
	for _, mb := range m.st.Members {
		if !m.st.Dismissed(mb.Name) {
			peers = append(peers, mb.Name)
		}
	}
	for _, o := range m.st.Names { // it may start before another one that was added
		if !o.Out {
			peers = append(peers, o.Name)
		}
	}
	slices.Sort(peers)
	return slices.Compact(peers)
}

// removalReason returns why this node is no longer a member, or "" if it is one as far as it knows.
func (m *Machine) removalReason() string {
	if m.membership.removed != "" || m.st == nil {
		return m.membership.removed
	}
	return m.st.ExclusionReason(m.opt.Name, m.opt.Self)
}
