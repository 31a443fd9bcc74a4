// SPDX-License-Identifier: Apache-2.0

package agent

// The raft leader changes the members, one safe step at a time, by the membership table (leader.go). This file has what
// each node does for that:
//
//   - At every start it registers its boot, which lets the cluster notice a volume that was copied or rolled back. Until
//     raft has applied that, the node only carries raft's messages (PROTOCOL 1.13).
//   - While it is no member, it asks to be added (PROTOCOL 9.5).
//   - It takes `pgquorum member add` and `remove`. These only record the operator's wish for a name in the replicated
//     state, so that any leader can carry it out (PROTOCOL 9.13).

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

// recordMismatch records why a peer has no link, for the status.
func (s *membershipState) recordMismatch(e Mismatched) {
	s.mismatches = maps.Clone(s.mismatches) // a View may share it
	s.mismatches[e.Name] = e.Mismatch
}

// registered reports whether the replicated state knows this very boot of the node.
func (m *Machine) registered() bool {
	me := m.st.Member(m.opt.Self)
	return me != nil && me.Boot == m.opt.Boot
}

// registerBoot proposes this boot until it is registered, or the volume is quarantined as a copy.
func (m *Machine) registerBoot() {
	me := m.st.Member(m.opt.Self)
	if me == nil || me.Quarantined {
		return
	}
	if me.Boot == m.opt.Boot || m.raftLeader == 0 {
		return
	}
	m.propose("register", cluster.Command{Register: &cluster.Register{
		Inc: m.opt.Self, Boot: m.opt.Boot, Boots: m.opt.Boots, Program: m.opt.Program,
	}})
}

// askToJoin asks to be added to the cluster. A node that is not a member does so, even if it has no state yet. It may
// not know the raft leader, so it asks every peer.
func (m *Machine) askToJoin() {
	if !m.tryRepeat("join", statusInterval) {
		return
	}
	j := cluster.Join{Member: m.member()}
	for _, p := range m.peers {
		// out, below, is whether this node's own connection to the peer is up.
		wouldMakeItVoter := m.opt.Learner && p.level < cluster.LevelLearner // an older version knows no read replicas
		if p.out && !wouldMakeItVoter {
			m.send(p.inc, cluster.Envelope{Join: &j})
		}
	}
}

// member describes this node as the member that it wants to be.
func (m *Machine) member() cluster.Member {
	return cluster.Member{
		Inc: m.opt.Self, Name: m.opt.Name, Boot: m.opt.Boot, Program: m.opt.Program,
		Witness: m.opt.Witness, Learner: m.opt.Learner, Priority: m.opt.Priority,
	}
}

// removeTimeout is how long an operator waits until a node is removed. The removal continues after the timeout.
const removeTimeout = time.Minute

// handleMemberChange begins to add or remove a member, unless that is bound to fail.
func (m *Machine) handleMemberChange(from cluster.Incarnation, r cluster.Request) {
	var why string
	switch {
	case !r.Target.Valid():
		why = fmt.Sprintf("%q is not a valid node name: it %s", r.Target, cluster.NodeNameRule)
	case m.st.Level < cluster.LevelNames:
		why = msgUpdateFirst
	case r.Op == cluster.OpAdd:
		why = m.whyNotAdd(r.Target)
	case r.Op == cluster.OpRemove:
		why = m.whyNotRemove(r.Target)
	}
	if why != "" {
		m.refuse(from, r, why)
		return
	}
	m.membership.requests = append(m.membership.requests, &pendingRequest{Request: r, from: from, began: m.now})
}

// whyNotAdd returns why a name cannot be added, or "". That of a member can if its removal is under way, which ends that.
func (m *Machine) whyNotAdd(n cluster.NodeName) string {
	switch {
	case m.st.MemberNamed(n) != nil && !m.st.Dismissed(n):
		return string(n) + " is a member already; to replace it, move its volume aside, and start a container with its name"
	case len(m.namesWith(n)) > cluster.MaxNodes:
		return fmt.Sprintf("the cluster has %d nodes, with those that were added and have not joined yet, "+
			"and no more are possible", cluster.MaxNodes)
	}
	return ""
}

// whyNotRemove returns why a name cannot be removed, or "". One that is no member's can if a node could join under it.
func (m *Machine) whyNotRemove(n cluster.NodeName) string {
	mb := m.st.MemberNamed(n)
	if mb == nil {
		isPeer := slices.ContainsFunc(m.peers, func(p *peer) bool { return p.name == n })
		if !m.st.MayJoin(n, isPeer) {
			return string(n) + " is not a member of this cluster"
		}
		return ""
	}
	if why := m.leaderView().RemovalBlocker(mb); why != "" {
		return string(n) + " stays: " + why
	}
	return ""
}

// membershipStep advances the operators' requests, and drops those that are answered.
func (m *Machine) membershipStep() {
	m.membership.requests = slices.DeleteFunc(m.membership.requests, m.advanceMemberChange)
}

// advanceMemberChange proposes the operator's wish for a name, and answers when it has been carried out or time is up.
func (m *Machine) advanceMemberChange(o *pendingRequest) (answered bool) {
	wish := cluster.NameRequest{Name: o.Target, Out: o.Op == cluster.OpRemove}
	recorded := slices.Contains(m.st.Names, wish)
	// The removal is complete once the remaining voters have granted the primary its lease.
	hasLeft := m.st.MemberNamed(o.Target) == nil && m.st.VotersConfirmed()
	// A node that removes itself may never apply the last entries. It learns the result when its peers refuse it.
	selfIsRemoved := wish.Out && o.Target == m.opt.Name && m.removalReason() != ""

	var answer cluster.Response
	switch {
	case recorded && !wish.Out:
		answer = done(m.joinInstructions(o.Target))
	case recorded && hasLeft, selfIsRemoved:
		answer = done(fmt.Sprintf("%s is removed, and its data is left unchanged; "+
			"it can rejoin only after `pgquorum member add %[1]s`", o.Target))
	case recorded && m.now > o.began+removeTimeout:
		why := cmp.Or(m.removalBlocker(wish), "see pgquorum status")
		answer = unknown(fmt.Sprintf("%s is not removed yet, and will be: %s", o.Target, why))
	case recorded: // the raft leader is removing it
		return false
	case m.now > o.began+requestTimeout:
		answer = unknown(cmp.Or(m.removalBlocker(wish), msgUnconfirmed))
	default:
		// It is proposed only once to each raft leader: a duplicate could arrive after the next request, and undo that.
		if m.raftLeader != 0 && o.term != m.term {
			o.term = m.term
			m.emit(Propose{Command: cluster.Command{OrderName: &wish}})
		}
		return false
	}
	m.answer(o.from, o.ID, answer)
	return true
}

// removalBlocker returns what holds up the removal of a member, or "" if nothing does, or the wish is for none.
func (m *Machine) removalBlocker(wish cluster.NameRequest) string {
	mb := m.st.MemberNamed(wish.Name)
	if mb == nil || !wish.Out {
		return ""
	}
	return m.leaderView().RemovalBlocker(mb)
}

// joinInstructions are what an operator has to do after adding a member.
func (m *Machine) joinInstructions(n cluster.NodeName) string {
	return fmt.Sprintf("%s may join: start a container with this hostname, an empty volume, "+
		"the secrets of the others and PGQUORUM_PEERS=%s", n, cluster.JoinNames(m.namesWith(n), ","))
}

// namesWith are the names that the cluster has when n and all others that were added have joined.
func (m *Machine) namesWith(n cluster.NodeName) []cluster.NodeName {
	peers := []cluster.NodeName{n}
	for _, mb := range m.st.Members {
		if !m.st.Dismissed(mb.Name) {
			peers = append(peers, mb.Name)
		}
	}
	for _, wish := range m.st.Names { // n may start before another one that was added
		if !wish.Out {
			peers = append(peers, wish.Name)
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
