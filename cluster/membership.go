// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"fmt"
	"slices"
	"time"
)

// How the raft leader adds, replaces and removes nodes.
//
// A node has up to three standings, which it gains in this order and loses in the opposite one:
//
//  1. As a raft learner it gets the log, and clones the data.
//  2. As a voter it counts for majorities.
//  3. As a member of the durability set it is a synchronous standby, and may win an election.
//
// Each step goes through the raft log, and begins only when the one before is complete. The leader keeps no plan: it
// derives the next step from the state, so that a new leader simply goes on. A change of the durability set is first
// "pending", until the primary has put it into effect and "settled" it.
//
// State.D is the durability in force: a commit needs K standbys of its Set. A member is an incarnation, the identity of
// one volume. It is "dismissed" if an operator has removed its name, and "quarantined" if it takes no part any more, as
// after its volume was rolled back. A node is "heard" if it is linked and its status is fresh.

// Bounds of the membership table.
const (
	SegmentBytes  = 16 << 20         // 9.6: a node that lags less is caught up; independent of wal_segment_size
	ReplacedAfter = 5 * time.Second  // 9.7: a member may be replaced when it has had no link for so long
	LostAfter     = 5 * time.Second  // 3.3.d: a new member of the Set is lost when it has had no link for so long
	BlockedAfter  = 30 * time.Second // 3.3.d: or when commits have waited so long for it, although it has one
	TransferAfter = 2 * time.Second  // 7.1: minimum age of the leadership, and of the target's link, before a transfer
	TransferAgain = 5 * time.Second  // how soon a failed transfer is tried again; the other rules must get their turn
)

// MembershipTable is what the raft leader does about members, durability and the placement of raft leadership. It is
// evaluated when the primary needs no attention (PROTOCOL 3.3, 7, 9.4 to 9.8).
func MembershipTable() []Rule[LeaderView, LeaderOutcome] { return membershipTable }

var membershipTable = slices.Concat(membershipPreconditions(), membershipSteps(), restartSteps(), []Rule[LeaderView, LeaderOutcome]{{
	"M999", "", "nothing to do", func(*LeaderView) bool { return true },
	func(*LeaderView) LeaderOutcome { return LeaderOutcome{} },
}})

// membershipPreconditions are the rows that take precedence over any membership change.
func membershipPreconditions() []Rule[LeaderView, LeaderOutcome] {
	return []Rule[LeaderView, LeaderOutcome]{
		{
			"M090", "2.4, 4.7", "every voter was restarted with a new PGQUORUM_LEASE: apply it, even before the primary serves",
			func(v *LeaderView) bool { return v.requestedLease() != 0 },
			func(v *LeaderView) LeaderOutcome {
				l := v.requestedLease()
				return LeaderOutcome{
					Command: &Command{SetLease: &SetLease{LeaseMS: l, Was: v.State.LeaseMS, Rule: "M090"}},
					Why:     fmt.Sprintf("every voter asks for a lease of %d ms instead of %d", l, v.State.LeaseMS),
				}
			},
		},
		{
			"M100", "3.3.c, 9.8", "members and durability change only while the primary runs on its timeline",
			func(v *LeaderView) bool { return v.State.Phase != PhasePromoted },
			func(*LeaderView) LeaderOutcome { return LeaderOutcome{} },
		},
		{
			"M110", "7.1", "raft leadership moves off the primary's node, so that no single failure needs two elections",
			func(v *LeaderView) bool { return v.State.Primary() == v.Self && v.transferTarget() != 0 },
			func(v *LeaderView) LeaderOutcome {
				return LeaderOutcome{Transfer: v.transferTarget(), Why: "raft leadership leaves the primary's node"}
			},
		},
		{
			"M115", "9.13", "the raft leader does not remove itself: it transfers leadership first",
			func(v *LeaderView) bool { return v.State.Dismissed(v.State.NameOf(v.Self)) && v.transferTarget() != 0 },
			func(v *LeaderView) LeaderOutcome {
				return LeaderOutcome{Transfer: v.transferTarget(), Why: "raft leadership leaves a node that is to be removed"}
			},
		},
		{
			"M120", "3.3.d", "a member that a pending change needs is lost: revert the change",
			(*LeaderView).pendingMemberLost,
			func(v *LeaderView) LeaderOutcome {
				return LeaderOutcome{Why: "a member that the new durability set needs is gone", Command: &Command{RevertD: &RevertD{Epoch: v.epoch(), Rule: "M120"}}}
			},
		},
		{
			"M125", "3.3.h", "too few standbys stream to end a pending change, and a node waits to join: merge the two durability sets",
			(*LeaderView).mustMerge,
			func(v *LeaderView) LeaderOutcome {
				return LeaderOutcome{Why: "a change of the durability set lacks its standbys", Command: &Command{MergeD: &MergeD{Epoch: v.epoch(), Rule: "M125"}}}
			},
		},
		{
			"M130", "9.8", "a step starts only when the one before is settled and confirmed",
			func(v *LeaderView) bool { return v.State.Pending != nil || !v.State.VotersConfirmed() },
			func(*LeaderView) LeaderOutcome { return wait("a change is being settled") },
		},
	}
}

// membershipSteps are the changes of membership and of the durability set, one at a time.
func membershipSteps() []Rule[LeaderView, LeaderOutcome] {
	return []Rule[LeaderView, LeaderOutcome]{
		{
			"M205", "9.15", "too few standbys stream for a replaced member to leave the durability set: its place stays vacant",
			func(v *LeaderView) bool { return v.memberToVacate() != nil }, (*LeaderView).vacate,
		},
		{
			"M210", "9.7, 9.8, 9.13", "a member that is replaced, or removed by an operator, leaves the durability set first",
			func(v *LeaderView) bool {
				m := v.memberToRemove()
				return m != nil && v.State.InSets(m.Inc)
			},
			func(v *LeaderView) LeaderOutcome {
				return v.proposeDurability("M210", v.State.D.Without(v.memberToRemove().Inc))
			},
		},
		{
			"M220", "9.7, 9.8, 9.13", "then it leaves the cluster",
			func(v *LeaderView) bool { return v.memberToRemove() != nil },
			func(v *LeaderView) LeaderOutcome { return v.proposeMemberChange("M220", Remove, *v.memberToRemove()) },
		},
		{
			"M230", "9.5", "a new node becomes a learner",
			func(v *LeaderView) bool { return v.memberToAdd() != nil },
			func(v *LeaderView) LeaderOutcome { return v.proposeMemberChange("M230", AddLearner, *v.memberToAdd()) },
		},
		{
			"M310", "9.6", "a learner that has caught up becomes a voter",
			func(v *LeaderView) bool { return v.caughtUpMember(false) != 0 },
			func(v *LeaderView) LeaderOutcome {
				return v.proposeMemberChange("M310", AddVoter, *v.State.Member(v.caughtUpMember(false)))
			},
		},
		{
			"M315", "9.15", "vacant places go to voters that have caught up, or are given up",
			func(v *LeaderView) bool { _, ok := v.withoutVacancies(); return ok },
			func(v *LeaderView) LeaderOutcome {
				d, _ := v.withoutVacancies()
				return v.proposeDurability("M315", d)
			},
		},
		{
			"M320", "9.4, 9.8", "a data voter that has caught up joins the durability set",
			func(v *LeaderView) bool {
				return v.nextForSet() != 0 && v.addsNoQuarantined(v.State.D.With(v.nextForSet()))
			},
			func(v *LeaderView) LeaderOutcome { return v.proposeDurability("M320", v.State.D.With(v.nextForSet())) },
		},
		{
			"M322", "3.4.c", "but one that was lost must be steady before all commits wait for it again",
			func(v *LeaderView) bool { return slices.ContainsFunc(v.caughtUpMembers(true), v.mustProveSteady) },
			func(v *LeaderView) LeaderOutcome {
				return wait(fmt.Sprintf("%s is back, and becomes a synchronous standby when it has stayed for a while", v.State.NameOf(v.caughtUpMember(true))))
			},
		},
		{
			"M325", "3.3.h", "enough standbys stream again to raise the k that a merge has lowered",
			func(v *LeaderView) bool {
				d := v.State.D.withQuorumK()
				return d.K > v.State.D.K && v.liveCopies(d) > d.K
			},
			func(v *LeaderView) LeaderOutcome { return v.proposeDurability("M325", v.State.D.withQuorumK()) },
		},
		{
			"M330", "3.4", "a pair has had one copy for PGQUORUM_DEGRADE: the one that does not stream leaves the durability set",
			func(v *LeaderView) bool {
				isPair := len(v.State.D.Set) == 2 // with more members, shrinking may need one that is down
				return isPair && v.shouldDegrade() && v.nonStreamingMember() != 0
			},
			func(v *LeaderView) LeaderOutcome {
				return v.proposeDurability("M330", v.State.D.Without(v.nonStreamingMember()))
			},
		},
		{
			"M332", "3.4.b", "a majority misses the standby of a pair, and PGQUORUM_DEGRADE is auto: it leaves the durability set",
			func(v *LeaderView) bool { return len(v.State.D.Set) == 2 && v.goneStandby() != 0 },
			func(v *LeaderView) LeaderOutcome {
				return v.proposeDurability("M332", v.State.D.Without(v.goneStandby()))
			},
		},
		{
			"M335", "3.4.a", "the standby of a pair stops alone, and PGQUORUM_DEGRADE allows one copy: it leaves the durability set",
			(*LeaderView).mayDropStoppingStandby,
			func(v *LeaderView) LeaderOutcome {
				return v.proposeDurability("M335", v.State.D.Without(v.StandbyStoppingAlone()))
			},
		},
		{
			"M340", "3.9", "every voter was restarted with the other PGQUORUM_DURABILITY, and the standbys stream: change the mode",
			(*LeaderView).mayChangeMode, (*LeaderView).changeMode,
		},
	}
}

// requestedLease returns the length of the lease, in ms, that all voters request. It returns zero if they disagree, if
// one is not linked, or if it is already in force. A stale status will do: a node requests the same as long as it runs.
func (v *LeaderView) requestedLease() int64 {
	var requested int64
	for i, inc := range v.State.Voters() {
		voter := v.peer(inc)
		if voter == nil || !voter.Linked || voter.Status == nil {
			return 0
		}
		if i > 0 && voter.Status.LeaseMS != requested {
			return 0
		}
		requested = voter.Status.LeaseMS
	}
	isValid := requested >= LeaseMinMS && requested <= LeaseMaxMS
	if !isValid || requested == v.State.LeaseMS {
		return 0
	}
	return requested
}

func (v *LeaderView) epoch() Epoch { return v.State.Epoch().Epoch }

func (v *LeaderView) proposeDurability(rule RuleID, d Durability) LeaderOutcome {
	if v.replayDelaysCommits(d) {
		return wait("a change of the durability set waits until the standbys have replayed their WAL")
	}
	return LeaderOutcome{
		Command: &Command{ChangeD: &ChangeD{Epoch: v.epoch(), D: d, Rule: rule}},
		Why:     fmt.Sprintf("durability set changes to %d nodes, %d acknowledgements", len(d.Set), d.K),
	}
}

// replayDelaysCommits reports whether changing to d would stop commits that complete now. The change ends all WAL
// senders, and a standby reconnects only when its replay has caught up (PROTOCOL 3.3.g).
func (v *LeaderView) replayDelaysCommits(d Durability) bool {
	if d.Mode == ModeAsync || !v.commitsComplete(d) || !v.commitsComplete(v.State.D) {
		return false
	}
	reconnectAtOnce := 0
	for _, inc := range d.Set {
		standby := v.peer(inc)
		replayLags := standby != nil && standby.Status != nil && standby.Status.Backlog > SegmentBytes
		if inc != v.State.Primary() && v.streams(inc) && !replayLags {
			reconnectAtOnce++
		}
	}
	return reconnectAtOnce < d.K
}

func (v *LeaderView) proposeMemberChange(rule RuleID, kind ChangeKind, m Member) LeaderOutcome {
	return LeaderOutcome{
		Conf: &MemberChange{Kind: kind, Member: m, Epoch: v.epoch(), Rule: rule},
		Why:  fmt.Sprintf("%s %s", kind, m.Name),
	}
}

// addsNoQuarantined reports whether no new member of the set is quarantined, which ChangeD rejects, and no place is
// vacant.
func (v *LeaderView) addsNoQuarantined(d Durability) bool {
	return !slices.ContainsFunc(d.Set, func(i Incarnation) bool {
		m := v.State.Member(i)
		return m == nil || (m.Quarantined && !slices.Contains(v.State.D.Set, i))
	})
}

// primarySenders returns the primary's WAL senders, or nil while it is about to admit clients: a change of members must
// not delay the end of a failover. A primary that does not serve for long, or that of a new cluster, may on the
// contrary be waiting for a new member.
func (v *LeaderView) primarySenders() []Sender {
	status := v.primaryStatus()
	if status == nil {
		return nil
	}
	// NeedsCopy marks a new cluster, which admits no client before it has a synchronous standby.
	aboutToServe := !status.Serving && !v.State.NeedsCopy && v.EpochAge < ServeDeadline
	if aboutToServe {
		return nil
	}
	return status.Senders
}

// caughtUpMember returns a node that streams from the primary with little lag: a voter outside the Set if voter is
// true, else a learner. It returns zero if there is none.
func (v *LeaderView) caughtUpMember(voter bool) Incarnation {
	if all := v.caughtUpMembers(voter); len(all) > 0 {
		return all[0]
	}
	return 0
}

// caughtUpMembers returns the members that are ready for their next standing: voters for the durability set if voter
// is true, and else learners for a vote.
func (v *LeaderView) caughtUpMembers(voter bool) (all []Incarnation) {
	for i := range v.State.Members {
		m := &v.State.Members[i]
		if m.Voter != voter || !v.mayAdvance(m) {
			continue
		}
		if (voter && v.readyForSet(m)) || (!voter && v.readyToVote(m)) {
			all = append(all, m.Inc)
		}
	}
	return all
}

// mayAdvance reports whether a member is heard, and is meant to gain a standing. A read replica is not, nor is a
// node that stops.
func (v *LeaderView) mayAdvance(m *Member) bool {
	if m.Learner || m.Quarantined || v.State.Dismissed(m.Name) {
		return false
	}
	p := v.peer(m.Inc)
	return p != nil && p.isHeard() && !p.Status.Leaving
}

// readyToVote reports whether a learner that is heard may become a voter. A witness has nothing to stream.
func (v *LeaderView) readyToVote(m *Member) bool { return m.Witness || v.streamsWithLittleLag(m) }

// readyForSet reports whether a voter that is heard may join the durability set. It must have replayed its WAL too:
// the change restarts its WAL receiver, which reconnects only after replay has caught up (PROTOCOL 5.5.g).
func (v *LeaderView) readyForSet(m *Member) bool {
	if m.Witness || v.State.InSets(m.Inc) {
		return false
	}
	return v.peer(m.Inc).Status.Backlog <= SegmentBytes && v.streamsWithLittleLag(m)
}

// streamsWithLittleLag reports whether both a member that is heard and the primary say that it streams in this epoch,
// and whether it has flushed all but the last segment.
func (v *LeaderView) streamsWithLittleLag(m *Member) bool {
	status := v.peer(m.Inc).Status
	if m.Inc == v.State.Primary() || !status.Streaming || status.Epoch != v.epoch() {
		return false
	}
	name := SyncName(m.Name, m.Inc, v.epoch())
	return slices.ContainsFunc(v.primarySenders(), func(s Sender) bool {
		return s.streamsTo(name) && s.Flush+SegmentBytes > v.primaryStatus().Position.LSN
	})
}

// streamsTo reports whether a WAL sender streams to the standby with this application_name.
func (s Sender) streamsTo(name string) bool { return s.App == name && s.State == "streaming" }

// streams reports whether a member acknowledges commits of this epoch, as the primary's Postgres sees it.
func (v *LeaderView) streams(inc Incarnation) bool {
	status := v.primaryStatus()
	name := SyncName(v.State.NameOf(inc), inc, v.epoch())
	return status != nil && slices.ContainsFunc(status.Senders, func(s Sender) bool { return s.streamsTo(name) })
}

// memberToRemove returns a member that has to leave: an operator has removed its name, or another volume runs under
// that name. The raft leader never removes itself.
func (v *LeaderView) memberToRemove() *Member {
	for i := range v.State.Members {
		m := &v.State.Members[i]
		if m.Inc != v.Self && v.State.Dismissed(m.Name) && v.RemovalBlocker(m) == "" {
			return m
		}
	}
	return v.replacedMember()
}

// RemovalBlocker returns why a member cannot be removed now, or "" if it can. Without it, the reachable nodes must
// still be a majority, and commits must still complete (PROTOCOL 9.13). So unreachable members have to be removed
// first.
func (v *LeaderView) RemovalBlocker(m *Member) string {
	s := v.State
	if m.Inc == s.Primary() {
		if len(s.D.Set) == 1 {
			return "it has the only copy of the data"
		}
		return "it is the primary: run `pgquorum switchover` first"
	}
	if s.KeepsRollbackData(m.Inc) {
		return fmt.Sprintf("it keeps the data from before the %s: run `pgquorum %[1]s --finish` first", v.State.WayBack.Op())
	}

	remaining := len(s.Voters()) - 1
	reachable := slices.DeleteFunc(slices.Clone(s.Voters()), func(i Incarnation) bool {
		return i == m.Inc || !v.linked(i) || s.Member(i).Quarantined
	})
	if s.IsVoter(m.Inc) && len(reachable) < Majority(remaining) {
		return fmt.Sprintf("%d of the %d remaining voters are reachable, and %d are needed: start the others, or remove them first",
			len(reachable), remaining, Majority(remaining))
	}

	if !slices.Contains(s.D.Set, m.Inc) {
		return ""
	}
	primary := v.primaryStatus()
	primaryServes := primary != nil && primary.Serving
	if v.linked(m.Inc) && !primaryServes {
		return "no primary is serving, so it may still be needed: see pgquorum status, or stop it first"
	}
	without := s.D.Without(m.Inc)
	copies := v.liveCopies(without)
	if v.streams(m.Inc) && copies <= without.K {
		return fmt.Sprintf("without it each commit has to be on %d nodes with data, and %d are available: start the others, or remove them first", without.K+1, copies)
	}
	return ""
}

// replacedMember returns a disconnected member whose name asks to join with a new incarnation: that node has got an
// empty volume.
func (v *LeaderView) replacedMember() *Member {
	for i := range v.Peers {
		newcomer := v.validJoin(&v.Peers[i])
		if newcomer == nil {
			continue
		}
		old := v.State.MemberNamed(newcomer.Name)
		if old == nil || old.Inc == v.State.Primary() {
			continue
		}
		if v.goneFor(old.Inc, ReplacedAfter) {
			return old
		}
	}
	return nil
}

// founderLost reports whether the founder has lost its volume before there was any data. It asks to join with a new
// incarnation then.
func (v *LeaderView) founderLost() bool {
	if v.State.Phase != PhaseBlank {
		return false
	}
	o := v.replacedMember()
	return o != nil && o.Inc == v.State.Founder
}

// memberToAdd returns a node that asks to join under a name that no member has.
func (v *LeaderView) memberToAdd() *Member {
	for i := range v.Peers {
		if j := v.validJoin(&v.Peers[i]); j != nil && v.State.MemberNamed(j.Name) == nil {
			return j
		}
	}
	return nil
}

// validJoin returns a linked node's join request, or nil if there is none or it would be rejected. A rejected request
// would be proposed forever and block all others.
func (v *LeaderView) validJoin(p *PeerView) *Member {
	s, join := v.State, p.Join
	if join == nil || !p.Linked {
		return nil
	}
	asksForItself := join.Inc == p.Inc && join.Inc != 0 && join.Name != ""
	isNew := s.Member(join.Inc) == nil && s.ExclusionReason(join.Name, join.Inc) == ""
	if !asksForItself || !isNew {
		return nil
	}
	programIsTooOld := join.Meets(s.Needs()) != nil
	clusterIsTooOld := join.Learner && s.Level < LevelLearner
	if programIsTooOld || clusterIsTooOld {
		return nil
	}
	return join
}

// liveCopies is how many members of a durability set get the commits now, the primary included.
func (v *LeaderView) liveCopies(d Durability) int {
	n := 1
	for _, i := range d.Set {
		if i != v.State.Primary() && v.streams(i) {
			n++
		}
	}
	return n
}

// Blocked reports whether commits wait only because of a pending change.
func (v *LeaderView) Blocked() bool {
	p := v.State.Pending
	return p != nil && !v.commitsComplete(*p) && v.commitsComplete(v.State.D)
}

// pendingMemberLost reports whether a pending change needs a node that is gone: the one that it
// adds, or, during a removal, one without which commits would block.
func (v *LeaderView) pendingMemberLost() bool {
	p := v.State.Pending
	if p == nil || v.State.Reverting || !slices.Contains(v.State.D.Set, v.State.Primary()) {
		return false
	}
	blocksCommits := v.Blocked()
	if blocksCommits && v.BlockedFor >= BlockedAfter {
		return true
	}
	for _, inc := range p.Set {
		isAdded := !slices.Contains(v.State.D.Set, inc)
		isLost := v.goneFor(inc, LostAfter) || inc == v.goneStandby()
		if (isAdded || blocksCommits) && isLost {
			return true
		}
	}
	return false
}

// transferTarget returns a healthy voter to transfer raft leadership to, or zero.
func (v *LeaderView) transferTarget() Incarnation {
	triedRecently := v.TransferAge != 0 && v.TransferAge < TransferAgain
	if v.LeaderAge < TransferAfter || triedRecently {
		return 0
	}
	for i := range v.Peers {
		q := &v.Peers[i]
		if q.Inc == v.Self || !v.State.IsVoter(q.Inc) {
			continue
		}
		isSteady := q.isHeard() && q.LinkAge >= TransferAfter && !q.Status.Leaving
		if isSteady && !v.State.Member(q.Inc).Quarantined && !v.State.Dismissed(v.State.NameOf(q.Inc)) {
			return q.Inc
		}
	}
	return 0
}
