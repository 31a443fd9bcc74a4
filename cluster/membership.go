// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"fmt"
	"slices"
	"time"
)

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
			func(v *LeaderView) bool { o := v.memberToRemove(); return o != nil && v.State.InSets(o.Inc) },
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
				return v.caughtUpMember(true) != 0 && v.addsNoQuarantined(v.State.D.With(v.caughtUpMember(true)))
			},
			func(v *LeaderView) LeaderOutcome {
				return v.proposeDurability("M320", v.State.D.With(v.caughtUpMember(true)))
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
				return v.shouldDegrade() && len(v.State.D.Set) == 2 && v.nonStreamingMember() != 0
			}, // with more members, shrinking may need one that is down
			func(v *LeaderView) LeaderOutcome {
				return v.proposeDurability("M330", v.State.D.Without(v.nonStreamingMember()))
			},
		},
		{
			"M340", "3.9", "every voter was restarted with the other PGQUORUM_DURABILITY, and the standbys stream: change the mode",
			(*LeaderView).mayChangeMode, (*LeaderView).changeMode,
		},
	}
}

// requestedLease returns the L that all voters request, or zero if they disagree, one is not linked, or it is already
// in force. A stale status will do: a node requests the same L as long as it runs.
func (v *LeaderView) requestedLease() int64 {
	var l int64
	for i, inc := range v.State.Voters() {
		q := v.peer(inc)
		if q == nil || !q.Linked || q.Status == nil || (i > 0 && q.Status.LeaseMS != l) {
			return 0
		}
		l = q.Status.LeaseMS
	}
	if l == v.State.LeaseMS || l < LeaseMinMS || l > LeaseMaxMS {
		return 0
	}
	return l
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
	quick := 0
	for _, inc := range d.Set {
		if q := v.peer(inc); inc != v.State.Primary() && v.streams(inc) && (q == nil || q.Status == nil || q.Status.Backlog <= SegmentBytes) {
			quick++
		}
	}
	return d.Mode != ModeAsync && quick < d.K && v.commitsComplete(d) && v.commitsComplete(v.State.D)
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

// primarySenders returns the primary's WAL senders if it serves, must not serve yet, or cannot: it may be waiting for a
// new member.
func (v *LeaderView) primarySenders() []Sender {
	p := v.peer(v.State.Primary())
	if p == nil || !p.hasFreshStatus() || (!p.Status.Serving && !v.State.NeedsCopy && v.EpochAge < ServeDeadline) {
		return nil
	}
	return p.Status.Senders
}

// caughtUpMember returns a node that streams from the primary with little lag: a voter outside the Set if voter is
// true, else a learner. It returns zero if there is none.
func (v *LeaderView) caughtUpMember(voter bool) Incarnation {
	if all := v.caughtUpMembers(voter); len(all) > 0 {
		return all[0]
	}
	return 0
}

func (v *LeaderView) caughtUpMembers(voter bool) (all []Incarnation) {
	senders := v.primarySenders()
	p := v.peer(v.State.Primary())
	for _, m := range v.State.Members {
		q := v.peer(m.Inc)
		if m.Witness && !m.Learner && !m.Voter && !voter && !m.Quarantined && !v.State.Dismissed(m.Name) && q != nil && q.Linked && q.hasFreshStatus() {
			all = append(all, m.Inc) // it has nothing to stream
		}
		if m.Witness || m.Learner || m.Quarantined || v.State.Dismissed(m.Name) || m.Voter != voter || (voter && v.State.InSets(m.Inc)) || m.Inc == v.State.Primary() ||
			q == nil || !q.Linked || !q.hasFreshStatus() || !q.Status.Streaming || q.Status.Epoch != v.epoch() {
			continue
		}
		if voter && q.Status.Backlog > SegmentBytes { // the change restarts its WAL receiver, which reconnects only after replay has caught up (5.5.g)
			continue
		}
		name := SyncName(m.Name, m.Inc, v.epoch())
		if slices.ContainsFunc(senders, func(s Sender) bool {
			return s.App == name && s.State == "streaming" && s.Flush+SegmentBytes > p.Status.Position.LSN
		}) {
			all = append(all, m.Inc)
		}
	}
	return all
}

// streams reports whether a member acknowledges commits of this epoch, as the primary's Postgres sees it.
func (v *LeaderView) streams(inc Incarnation) bool {
	p := v.peer(v.State.Primary())
	name := SyncName(v.State.NameOf(inc), inc, v.epoch())
	return p != nil && p.hasFreshStatus() && slices.ContainsFunc(p.Status.Senders, func(s Sender) bool { return s.App == name && s.State == "streaming" })
}

// LacksSyncStandbys reports whether commits lack synchronous standbys. An election or a silent primary does not end
// that: while two data nodes are partitioned from each other, each may be elected in turn, and neither serves.
func (v *LeaderView) LacksSyncStandbys() bool {
	d := v.State.D
	return !v.State.Async() && d.K > 0 && (v.electing() || v.liveCopies(d) <= d.K)
}

// shouldDegrade reports whether to shrink the durability set (PROTOCOL 3.4). A new epoch first gets time to find
// standbys.
func (v *LeaderView) shouldDegrade() bool {
	p := v.peer(v.State.Primary())
	return v.Degrade != 0 && v.ShortFor >= v.Degrade && v.EpochAge >= ServeDeadline && !v.State.Paused && p != nil && p.hasFreshStatus()
}

// nonStreamingMember returns the standby of a durability set of two if it does not stream, else zero.
func (v *LeaderView) nonStreamingMember() Incarnation {
	for _, inc := range v.State.D.Set {
		if inc != v.State.Primary() && !v.streams(inc) {
			return inc
		}
	}
	return 0
}

// memberToRemove returns a member that has to leave: an operator has removed its name, or another volume runs under
// that name. The raft leader never removes itself.
func (v *LeaderView) memberToRemove() *Member {
	for i := range v.State.Members {
		if m := &v.State.Members[i]; m.Inc != v.Self && v.State.Dismissed(m.Name) && v.RemovalBlocker(m) == "" {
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
	others := slices.DeleteFunc(slices.Clone(s.Voters()), func(i Incarnation) bool { return i == m.Inc || !v.linked(i) || s.Member(i).Quarantined })
	if left := len(s.Voters()) - 1; s.IsVoter(m.Inc) && len(others) < Majority(left) {
		return fmt.Sprintf("%d of the %d remaining voters are reachable, and %d are needed: start the others, or remove them first",
			len(others), left, Majority(left))
	}
	if p := v.peer(s.Primary()); slices.Contains(s.D.Set, m.Inc) && v.linked(m.Inc) && (p == nil || !p.hasFreshStatus() || !p.Status.Serving) {
		return "no primary is serving, so it may still be needed: see pgquorum status, or stop it first"
	}
	d := s.D.Without(m.Inc)
	if n := v.liveCopies(d); slices.Contains(s.D.Set, m.Inc) && v.streams(m.Inc) && n <= d.K {
		return fmt.Sprintf("without it each commit has to be on %d nodes with data, and %d are available: start the others, or remove them first", d.K+1, n)
	}
	return ""
}

// replacedMember returns a disconnected member whose name asks to join with a new incarnation.
func (v *LeaderView) replacedMember() *Member {
	for i := range v.Peers {
		j := v.validJoin(&v.Peers[i])
		if j == nil {
			continue
		}
		o := v.State.MemberNamed(j.Name)
		if o == nil || o.Inc == v.State.Primary() {
			continue
		}
		if q := v.peer(o.Inc); q == nil || (!q.Linked && q.LinkAge >= ReplacedAfter) {
			return o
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
	j := p.Join
	if j == nil || (j.Learner && v.State.Level < LevelLearner) || !p.Linked || j.Inc != p.Inc || j.Inc == 0 || j.Name == "" || v.State.Member(j.Inc) != nil || v.State.ExclusionReason(j.Name, j.Inc) != "" ||
		j.Meets(v.State.Needs()) != nil {
		return nil
	}
	return j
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

// pendingMemberLost reports whether a pending change needs a node that has long been disconnected: the one that it
// adds, or, during a removal, one without which commits would block.
func (v *LeaderView) pendingMemberLost() bool {
	p := v.State.Pending
	if p == nil || v.State.Reverting || !slices.Contains(v.State.D.Set, v.State.Primary()) {
		return false
	}
	fewer := v.Blocked()
	if fewer && v.BlockedFor >= BlockedAfter {
		return true
	}
	for _, inc := range p.Set {
		if slices.Contains(v.State.D.Set, inc) && !fewer {
			continue
		}
		if q := v.peer(inc); q == nil || (!q.Linked && q.LinkAge >= LostAfter) {
			return true
		}
	}
	return false
}

// transferTarget returns a healthy voter to transfer raft leadership to, or zero.
func (v *LeaderView) transferTarget() Incarnation {
	if v.LeaderAge < TransferAfter || (v.TransferAge != 0 && v.TransferAge < TransferAgain) {
		return 0
	}
	for i := range v.Peers {
		q := &v.Peers[i]
		if q.Inc != v.Self && q.Linked && q.LinkAge >= TransferAfter && q.hasFreshStatus() &&
			!q.Status.Leaving && v.State.IsVoter(q.Inc) && !v.State.Member(q.Inc).Quarantined && !v.State.Dismissed(v.State.NameOf(q.Inc)) {
			return q.Inc
		}
	}
	return 0
}
