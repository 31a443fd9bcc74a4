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

type membershipHost interface {
	effects
	leaderView() *cluster.LeaderView
}

// membershipJob is this node's part in changes of the members.
type membershipJob struct {
	*core
	host membershipHost

	requests   []*pendingRequest                     // to add or remove a member
	removed    string                                // the reason that peers give, if this volume has been removed
	mismatches map[cluster.NodeName]cluster.Mismatch // peers that answer, but do not belong with this node
}

// recordMismatch records why a peer has no link, for the status.
func (j *membershipJob) recordMismatch(e Mismatched) {
	j.mismatches = maps.Clone(j.mismatches) // a View may share it
	j.mismatches[e.Name] = e.Mismatch
}

// registerBoot proposes this boot until it is registered, or the volume is quarantined as a copy.
func (j *membershipJob) registerBoot() {
	me := j.st.Member(j.opt.Self)
	if me == nil || me.Quarantined {
		return
	}
	if me.Boot == j.opt.Boot || j.raftLeader == 0 {
		return
	}
	j.host.propose("register", cluster.Command{Register: &cluster.Register{
		Inc: j.opt.Self, Boot: j.opt.Boot, Boots: j.opt.Boots, Program: j.opt.Program,
	}})
}

// askToJoin asks to be added to the cluster. A node that is not a member does so, even if it has no state yet. It may
// not know the raft leader, so it asks every peer.
func (j *membershipJob) askToJoin() {
	if !j.host.tryRepeat("join", statusInterval) {
		return
	}
	join := cluster.Join{Member: j.member()}
	for _, p := range j.peers {
		if p.out {
			j.host.send(p.inc, cluster.Envelope{Join: &join})
		}
	}
}

// member describes this node as the member that it wants to be.
func (j *membershipJob) member() cluster.Member {
	return cluster.Member{
		Inc: j.opt.Self, Name: j.opt.Name, Boot: j.opt.Boot, Program: j.opt.Program,
		Witness: j.opt.Witness, Learner: j.opt.Learner, Priority: j.opt.Priority,
	}
}

// removeTimeout is how long an operator waits until a node is removed. The removal continues after the timeout.
const removeTimeout = time.Minute

// handle begins to add or remove a member, unless that is bound to fail.
func (j *membershipJob) handle(from cluster.Incarnation, r cluster.Request) {
	var why string
	switch {
	case !r.Target.Valid():
		why = fmt.Sprintf("%q is not a valid node name: it %s", r.Target, cluster.NodeNameRule)
	case r.Op == cluster.OpAdd:
		why = j.whyNotAdd(r.Target)
	case r.Op == cluster.OpRemove:
		why = j.whyNotRemove(r.Target)
	}
	if why != "" {
		j.host.refuse(from, r, why)
		return
	}
	j.requests = append(j.requests, &pendingRequest{Request: r, from: from, began: j.now})
}

// whyNotAdd returns why a name cannot be added, or "". That of a member can if its removal is under way, which ends that.
func (j *membershipJob) whyNotAdd(n cluster.NodeName) string {
	switch {
	case j.st.MemberNamed(n) != nil && !j.st.Dismissed(n):
		return string(n) + " is a member already; to replace it, move its volume aside, and start a container with its name"
	case len(j.namesWith(n)) > cluster.MaxNodes:
		return fmt.Sprintf("the cluster has %d nodes, with those that were added and have not joined yet, "+
			"and no more are possible", cluster.MaxNodes)
	}
	return ""
}

// whyNotRemove returns why a name cannot be removed, or "". One that is no member's can if a node could join under it.
func (j *membershipJob) whyNotRemove(n cluster.NodeName) string {
	mb := j.st.MemberNamed(n)
	if mb == nil {
		isPeer := slices.ContainsFunc(j.peers, func(p *peer) bool { return p.name == n })
		if !j.st.MayJoin(n, isPeer) {
			return string(n) + " is not a member of this cluster"
		}
		return ""
	}
	if why := j.host.leaderView().RemovalBlocker(mb); why != "" {
		return string(n) + " stays: " + why
	}
	return ""
}

// step advances the operators' requests, and drops those that are answered.
func (j *membershipJob) step() {
	j.requests = slices.DeleteFunc(j.requests, j.advanceRequest)
}

// advanceRequest proposes the operator's wish for a name, and answers when it has been carried out or time is up.
func (j *membershipJob) advanceRequest(o *pendingRequest) (answered bool) {
	wish := cluster.NameRequest{Name: o.Target, Out: o.Op == cluster.OpRemove}
	recorded := slices.Contains(j.st.Names, wish)
	// The removal is complete once the remaining voters have granted the primary its lease.
	hasLeft := j.st.MemberNamed(o.Target) == nil && j.st.VotersConfirmed()
	// A node that removes itself may never apply the last entries. It learns the result when its peers refuse it.
	selfIsRemoved := wish.Out && o.Target == j.opt.Name && j.removalReason() != ""

	var answer cluster.Response
	switch {
	case recorded && !wish.Out:
		answer = done(j.joinInstructions(o.Target))
	case recorded && hasLeft, selfIsRemoved:
		answer = done(fmt.Sprintf("%s is removed, and its data is left unchanged; "+
			"it can rejoin only after `pgquorum member add %[1]s`", o.Target))
	case recorded && j.now > o.began+removeTimeout:
		why := cmp.Or(j.removalBlocker(wish), "see pgquorum status")
		answer = unknown(fmt.Sprintf("%s is not removed yet, and will be: %s", o.Target, why))
	case recorded: // the raft leader is removing it
		return false
	case j.now > o.began+requestTimeout:
		answer = unknown(cmp.Or(j.removalBlocker(wish), msgUnconfirmed))
	default:
		// It is proposed only once to each raft leader: a duplicate could arrive after the next request, and undo that.
		if j.raftLeader != 0 && o.term != j.term {
			o.term = j.term
			j.host.emit(Propose{Command: cluster.Command{OrderName: &wish}})
		}
		return false
	}
	j.host.answer(o.from, o.ID, answer)
	return true
}

// removalBlocker returns what holds up the removal of a member, or "" if nothing does, or the wish is for none.
func (j *membershipJob) removalBlocker(wish cluster.NameRequest) string {
	mb := j.st.MemberNamed(wish.Name)
	if mb == nil || !wish.Out {
		return ""
	}
	return j.host.leaderView().RemovalBlocker(mb)
}

// joinInstructions are what an operator has to do after adding a member.
func (j *membershipJob) joinInstructions(n cluster.NodeName) string {
	return fmt.Sprintf("%s may join: start a container with this hostname, an empty volume, "+
		"the secrets of the others and PGQUORUM_PEERS=%s", n, cluster.JoinNames(j.namesWith(n), ","))
}

// namesWith are the names that the cluster has when n and all others that were added have joined.
func (j *membershipJob) namesWith(n cluster.NodeName) []cluster.NodeName {
	peers := []cluster.NodeName{n}
	for _, mb := range j.st.Members {
		if !j.st.Dismissed(mb.Name) {
			peers = append(peers, mb.Name)
		}
	}
	for _, wish := range j.st.Names { // n may start before another one that was added
		if !wish.Out {
			peers = append(peers, wish.Name)
		}
	}
	slices.Sort(peers)
	return slices.Compact(peers)
}

// removalReason returns why this node is no longer a member, or "" if it is one as far as it knows.
func (j *membershipJob) removalReason() string {
	if j.removed != "" || j.st == nil {
		return j.removed
	}
	return j.st.ExclusionReason(j.opt.Name, j.opt.Self)
}
