// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// How long an open election waits.
const (
	BetterWait   = 50 * time.Millisecond // 5.3.d: for a better position
	SilentWait   = time.Second           // 5.3.d: the same, when commits have made no progress
	TargetWait   = time.Second           // 10.1.f: for the report of the switchover target
	ReplaceWait  = time.Second           // 5.4.e: for a node whose versions fit the data better than the winner's
	LacksWait    = 10 * time.Second      // 5.4.f: for a node whose image has the libraries that the winner's lacks
	CoverageWait = time.Second           // 3.5.b: for coverage in async mode
	PrimaryAlone = 5 * time.Second       // 5.3.b: for other reports, when only the old primary's makes them decisive
	AwayAfter    = time.Second           // 5.4.a: a node without a link for this long counts as disconnected
)

// Tally summarises the reports of an open election: who reported, the best position, the winner. It is computed once
// per decision, and the rows of ElectionTable read it.
//
// To change who wins, change this file: compareCandidates ranks the nodes, mayWin decides which may win at all, and
// ignoredPositions whose position does not count.
type Tally struct {
	*LeaderView
	reports    []Report               // the valid ones, as Elect carries them
	voters     []Incarnation          // who sent them
	known      []Incarnation          // the data nodes among them whose position counts
	ignored    map[Incarnation]string // whose position does not count although it is known, and why
	best       Position               // the best position that counts
	lost       uint64                 // how many bytes of the old primary's known WAL lie beyond it
	forced     bool                   // the election can only end with data loss, and an operator has accepted that, or lastResort holds
	lastResort bool                   // no node has sound data, so the only position that counts is that of a discontinued WAL
	wait       Wait                   // how the old primary's lease ends
	leaseLeft  time.Duration          // how long it may still last
	winner     *TimedReport           // who holds the best position and may win; nil: nobody
	donor      Incarnation            // a linked node that holds the best position; zero: none
	taker      *TimedReport           // who can win once it has caught up from the donor; nil: nobody
}

// tally counts the reports.
func (v *LeaderView) tally() *Tally {
	t := &Tally{LeaderView: v}
	t.admitLastResort()
	v = t.LeaderView // its reports may have changed
	t.ignored = t.ignoredPositions()
	for i := range v.Reports {
		r := &v.Reports[i]
		if !t.isValid(r) {
			continue
		}
		report := r.Report
		report.Known = r.Known && t.ignored[r.Inc] == ""
		t.reports, t.voters = append(t.reports, report), append(t.voters, r.Inc)
		if t.positionCounts(r) {
			t.known = append(t.known, r.Inc)
			t.best = maxPosition(t.best, r.Position)
		}
	}
	t.lost = LostBytes(t.reports, t.best)
	t.forced = t.lastResort || t.mayForce()
	t.wait, t.leaseLeft = t.leaseWait()
	t.winner = t.bestCandidate(func(r *TimedReport) bool { return r.Position == t.best })
	if i := slices.IndexFunc(v.Reports, func(r TimedReport) bool { return t.positionCounts(&r) && r.Position == t.best && t.linked(r.Inc) }); i >= 0 {
		t.donor = v.Reports[i].Inc
		t.taker = t.bestCandidate(t.canCatchUp)
	}
	return t
}

// maxPosition returns the more advanced of two positions.
func maxPosition(a, b Position) Position {
	if b.Compare(a) > 0 {
		return b
	}
	return a
}

// isValid reports whether Elect accepts the report (PROTOCOL 5.2.g). An Elect that carries an invalid one is rejected.
func (t *Tally) isValid(r *TimedReport) bool {
	m, e := t.State.Member(r.Inc), t.State.Election
	return m != nil && !m.Quarantined && r.Boot == m.Boot && r.Election == e.Index && r.Promise >= e.Epoch &&
		(!r.Known || (r.Position.Timeline != 0 && r.Position.LSN != 0))
}

// hasPosition reports whether r is a valid report of a data node that knows its position.
func (t *Tally) hasPosition(r *TimedReport) bool {
	return t.isValid(r) && r.Known && !t.State.Member(r.Inc).Witness
}

// positionCounts reports whether the position of a report counts.
func (t *Tally) positionCounts(r *TimedReport) bool {
	return t.hasPosition(r) && t.ignored[r.Inc] == ""
}

// mayWin reports whether a node may become primary, whatever its position.
func (t *Tally) mayWin(r *TimedReport) bool {
	return r.Eligible && t.State.IsVoter(r.Inc) && (t.State.InSets(r.Inc) || t.forced)
}

// compareCandidates ranks two nodes that may win: negative when a is preferred (PROTOCOL 5.4.a, 5.4.b).
func (t *Tally) compareCandidates(a, b *TimedReport) int {
	target, old := t.State.Election.Target, t.State.Primary()
	return cmp.Or(
		b.Position.Compare(a.Position),
		trueFirst(t.survivesUpgrade(a.Inc), t.survivesUpgrade(b.Inc)),
		trueFirst(a.Inc == target, b.Inc == target), // the node that an operator chose
		cmp.Compare(t.penalty(a.Inc), t.penalty(b.Inc)),
		cmp.Compare(b.Priority, a.Priority),
		trueFirst(a.Running, b.Running), // a start takes longer than a promotion
		trueFirst(a.Inc == old && a.Running && target == 0, b.Inc == old && b.Running && target == 0),
		cmp.Compare(a.Backlog, b.Backlog),
		cmp.Compare(a.Inc, b.Inc))
}

func trueFirst(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return -1
	}
	return 1
}

// bestCandidate returns the preferred node among those that may win and satisfy fits, or nil.
func (t *Tally) bestCandidate(fits func(*TimedReport) bool) *TimedReport {
	var top *TimedReport
	for i := range t.Reports {
		r := &t.Reports[i]
		if t.positionCounts(r) && t.mayWin(r) && fits(r) && (top == nil || t.compareCandidates(r, top) < 0) {
			top = r
		}
	}
	return top
}

// canCatchUp reports whether a node can stream up to the best position. If there is a winner already, only a node with
// a lower penalty is worth the time.
func (t *Tally) canCatchUp(r *TimedReport) bool {
	return t.linked(r.Inc) && t.reaches(r.Position, t.best) && (t.winner == nil || t.penalty(r.Inc) < t.penalty(t.winner.Inc))
}

// reaches reports whether a node at pos is at end, or gets there by streaming. A node that has diverged does not.
func (t *Tally) reaches(pos, end Position) bool {
	fit, _ := t.State.FitsTimeline(end, pos)
	return pos == end || fit == FitPrefix
}

// penalty counts the reported differences between a node's image and the one that wrote the data. A missing library
// that clients call (PROTOCOL 5.4.f), or a Postgres that no standby could follow (12.2.d), gets maxPenalty.
func (t *Tally) penalty(inc Incarnation) int {
	p := t.peer(inc)
	if p == nil || p.Status == nil {
		return 0
	}
	if p.Status.Lacks || p.Status.Barred {
		return maxPenalty
	}
	return p.Status.CandidatePenalty()
}

const (
	damagePenalty = 500 // above any number of differences in a status (PROTOCOL 24.4)
	maxPenalty    = 1000
)

// ignoredPositions returns the nodes whose position is treated as unknown, with the reason. WAL that only such a node
// holds would keep the others from serving. None of it was acknowledged: the other reports cover the durability set by
// themselves, and one of them may win. This does not hold in async mode, where a primary acknowledges alone.
func (t *Tally) ignoredPositions() map[Incarnation]string {
	if t.State.Async() {
		return t.ignoredPositionsAsync()
	}
	deposed := func(i Incarnation) bool { return t.deposedReason(i) != "" }
	withoutDeposed := t.canElectWithout(deposed)
	withoutGone := t.canElectWithout(func(i Incarnation) bool { return deposed(i) || t.unavailableReason(i) != "" })
	ignored := map[Incarnation]string{}
	for _, m := range t.State.Members {
		if why := t.deposedReason(m.Inc); why != "" && withoutDeposed {
			ignored[m.Inc] = why
		} else if why := t.unavailableReason(m.Inc); why != "" && withoutGone {
			ignored[m.Inc] = why
		}
	}
	return ignored
}

// ignoredPositionsAsync returns the disconnected nodes that may not win: no node could win while one of them has the
// best position. F245 still checks the primary's last known end of WAL.
func (t *Tally) ignoredPositionsAsync() map[Incarnation]string {
	ignored := map[Incarnation]string{}
	for i := range t.Reports {
		if r := &t.Reports[i]; t.hasPosition(r) && !t.mayWin(r) && t.isDisconnected(r.Inc) {
			ignored[r.Inc] = "it is disconnected"
		}
	}
	return ignored
}

func (t *Tally) isDisconnected(inc Incarnation) bool {
	p := t.peer(inc)
	return p != nil && !p.Linked && p.LinkAge >= AwayAfter
}

// deposedReason returns why the old primary should not win with WAL that it alone holds, or "" if it may or inc is
// another node (PROTOCOL 5.4.a).
func (t *Tally) deposedReason(inc Incarnation) string {
	e := t.State.Election
	switch {
	case inc != t.State.Primary():
	case e.Cause == CauseNoProgress:
		return "its commits reached no standby"
	case e.Cause == CausePgDown:
		return "its Postgres has exited"
	case e.Cause == CauseUpgrade && !t.declinedUpgrade(inc):
		return "its data was to be upgraded"
	case e.Cause == CauseOperator && e.Target != inc:
		return "an operator has replaced it"
	case !t.ranAsPrimary(inc): // nothing speaks against its links
	case (e.Cause == CauseLeaseLapsed || e.Cause == CauseTimeout) && t.isFarAhead(inc):
		return "it could not send its WAL"
	case e.Cause == CauseTimeout && t.wasReelected():
		return "it was elected again, and has not served"
	}
	return ""
}

func (t *Tally) ranAsPrimary(inc Incarnation) bool {
	p := t.peer(inc)
	return p != nil && p.Status != nil && p.Status.WasPrimary
}

// wasReelected reports whether the old primary had succeeded itself. Each promotion writes WAL, with which it would
// win again.
func (t *Tally) wasReelected() bool {
	epochs := t.State.Epochs
	return len(epochs) > 1 && epochs[len(epochs)-2].Primary == t.State.Primary()
}

// maxUnsentWAL takes four seconds on a link of 500 kbit/s.
const maxUnsentWAL = 256 << 10

// isFarAhead reports whether the old primary has much WAL that no other node has. Elected again, it
// would admit no client until that WAL has crossed the same link.
func (t *Tally) isFarAhead(old Incarnation) bool {
	var own, others LSN
	for i := range t.Reports {
		switch r := &t.Reports[i]; {
		case !t.hasPosition(r):
		case r.Inc == old:
			own = r.Position.LSN
		default:
			others = max(others, r.Position.LSN)
		}
	}
	return own > others+maxUnsentWAL
}

// unavailableReason returns why a node's WAL cannot be fetched, or "" if it can (PROTOCOL 5.4.a, 5.4.c). A node that
// restarts sends a new report.
func (t *Tally) unavailableReason(inc Incarnation) string {
	if m := t.State.Member(inc); m != nil && m.Learner {
		return "no commit was ever acknowledged by a read replica"
	}
	if t.isDisconnected(inc) {
		return "it is disconnected"
	}
	if slices.Contains(t.FailedDonors, inc) {
		return "its WAL could not be streamed"
	}
	return ""
}

// canElectWithout reports whether the election can do without some nodes: the others cover the durability set, and one
// of them may win.
func (t *Tally) canElectWithout(without func(Incarnation) bool) bool {
	var others []*TimedReport
	var who []Incarnation
	var best Position
	for i := range t.Reports {
		if r := &t.Reports[i]; t.hasPosition(r) && !without(r.Inc) {
			others, who, best = append(others, r), append(who, r.Inc), maxPosition(best, r.Position)
		}
	}
	return t.State.Covered(who) && slices.ContainsFunc(others, func(r *TimedReport) bool { return t.mayWin(r) && t.reaches(r.Position, best) })
}

// Enough reports whether an open election has a majority and coverage, and the old lease is over.
func (v *LeaderView) Enough() bool {
	if !v.electing() {
		return false
	}
	t := v.tally()
	return t.State.HasMajority(t.voters) && t.decisive() && !t.oldLeaseMayRun()
}

// decisive reports whether the positions contain every acknowledged commit. The old primary's position alone does too,
// but then nobody would notice if its disk had lost WAL: the others get time to report first.
func (t *Tally) decisive() bool {
	return t.forced || t.State.Covered(t.known) || (t.PhaseAge >= PrimaryAlone && t.State.Decisive(t.known))
}

// oldLeaseMayRun reports whether the old primary may still hold a lease.
func (t *Tally) oldLeaseMayRun() bool { return t.wait == WaitLease && t.leaseLeft > 0 }

// leaseWait returns how the old primary's lease ends, and how long it may still last (PROTOCOL 5.3.c).
func (t *Tally) leaseWait() (Wait, time.Duration) {
	old := t.State.Primary()
	if len(t.State.Voters()) == 1 {
		return WaitNone, 0
	}
	p := t.State.Member(old)
	evidence := p != nil && !t.State.Async() && !t.State.FastOff
	var left time.Duration
	for i := range t.Reports {
		r := &t.Reports[i]
		if !t.isValid(r) {
			continue
		}
		if r.Inc == old && r.Killed {
			return WaitOwnFence, 0
		}
		if !t.State.votesInAnyConfig(r.Inc) {
			continue
		}
		left = max(left, LeaseRemaining(r.Report)-r.Age)
		evidence = evidence && r.Evidence.About(old, p.Boot)
	}
	if evidence {
		return WaitEvidence, 0
	}
	return WaitLease, left
}

// ElectionTable is what the raft leader does while an election is open (PROTOCOL 5.3, 5.4).
func ElectionTable() []Rule[Tally, LeaderOutcome] { return electionTable }

var electionTable = []Rule[Tally, LeaderOutcome]{
	{
		"F210", "5.3.a", "an election needs reports from a majority of voters",
		func(t *Tally) bool { return !t.State.HasMajority(t.voters) },
		func(*Tally) LeaderOutcome { return wait("waiting for reports from a majority of voters") },
	},
	{
		"F212", "20.5, 20.15", "upgrade the data and copy it to a second node, or upgrade a copy on the only one; if that fails, the election continues with the old data",
		(*Tally).upgrading, (*Tally).upgrade,
	},
	{
		"F213", "25.4", "switch to the restored data, if the old primary keeps all of the old; otherwise the election continues with the old data",
		(*Tally).restoring, (*Tally).restore,
	},
	{
		"F214", "20.8", "an operator rolls back the last upgrade or restore",
		(*Tally).undoing, (*Tally).undo,
	},
	{
		"F216", "20.10", "only the old primary's upgraded data is left: an operator decides",
		func(t *Tally) bool { return t.onlyUpgraded() != nil }, (*Tally).electOnlyUpgraded,
	},
	{
		"F220", "5.3.b", "the reports must contain every acknowledged commit",
		func(t *Tally) bool { return !t.decisive() },
		(*Tally).whyNotCovered,
	},
	{
		"F225", "3.5.b", "async mode can elect without coverage, but waits briefly for it, because some transactions may have set synchronous_commit",
		func(t *Tally) bool {
			return t.State.Async() && t.PhaseAge < CoverageWait && !t.State.CoveredInFull(t.known)
		},
		func(*Tally) LeaderOutcome { return wait("waiting up to 1 s for coverage") },
	},
	{
		"F230", "5.3.c, 4.4", "no lease of the old epoch may outlive the election",
		(*Tally).oldLeaseMayRun,
		func(t *Tally) LeaderOutcome {
			return wait(fmt.Sprintf("waiting %d ms for the old primary's lease to end", t.leaseLeft.Milliseconds()))
		},
	},
	{
		"F240", "5.3.d", "a short wait for a better position costs less than a rewind",
		func(t *Tally) bool {
			return (t.EnoughFor < t.betterWait() && t.mayImprove()) || (t.EnoughFor < TargetWait+t.Doubt && t.awaitsTarget())
		},
		func(t *Tally) LeaderOutcome {
			return wait(fmt.Sprintf("waiting up to %d ms for reports of linked members", t.betterWait().Milliseconds()))
		},
	},
	{
		"F245", "3.5.b", "async mode loses no more of the known WAL than PGQUORUM_MAX_LAG allows",
		func(t *Tally) bool { return t.tooFarBehind() && !t.forced },
		func(t *Tally) LeaderOutcome {
			if t.lost <= t.State.MaxLag {
				return wait("the replication lag behind " + string(t.State.NameOf(t.State.Primary())) + " is unknown: waiting for that node")
			}
			return wait(fmt.Sprintf("the best position %s is %d bytes behind the last known end of %s, and PGQUORUM_MAX_LAG allows %d: waiting for that node",
				t.best, t.lost, t.State.NameOf(t.State.Primary()), t.State.MaxLag))
		},
	},
	{
		"F248", "5.4.e, 5.4.f, 5.4.c", "a node whose versions differ from the data's wins only if no better one can: a better one with little lag catches up first",
		(*Tally).mayReplaceWinner, (*Tally).catchUp,
	},
	{
		"F250", "5.4.a, 5.4.b", "the best position wins",
		func(t *Tally) bool { return t.winner != nil },
		(*Tally).electWinner,
	},
	{
		"F260", "5.4.c", "the node with the best position may not win: the next best catches up from it first",
		func(t *Tally) bool { return t.taker != nil },
		(*Tally).catchUp,
	},
	{
		"F270", "5.4.d", "no node is eligible: report why",
		func(*Tally) bool { return true },
		(*Tally).whyNoCandidate,
	},
}

// mayImprove reports whether a linked member of the durability set has yet to report a position that would count. A
// silent node is frozen or partitioned, even if its link is still up. One that is being cloned will not know its
// position soon, and one whose WAL is discontinued never will.
func (t *Tally) mayImprove() bool {
	if t.lastResort {
		return false
	}
	return slices.ContainsFunc(t.Peers, func(p PeerView) bool {
		mayReport := p.Linked && p.hasFreshStatus() && !p.Status.Copying && p.Status.Holds != HoldsDiscontinued
		return mayReport && t.State.InSets(p.Inc) && t.ignored[p.Inc] == "" && !slices.Contains(t.known, p.Inc)
	})
}

// betterWait is how long to wait for a better position. After commits made no progress, the old primary's position
// counts unless all others report, so the wait covers the resend of a lost report. A crashed primary may have lost WAL,
// so its position is trusted only after a long wait (PROTOCOL 5.3.d).
func (t *Tally) betterWait() time.Duration {
	switch t.State.Election.Cause {
	case CauseNoProgress:
		return SilentWait
	case CausePgDown, CauseEvidence, CauseLeaseLapsed:
		if slices.Contains(t.known, t.State.Primary()) {
			return PrimaryAlone
		}
	default:
	}
	return BetterWait
}

// awaitsTarget reports whether the switchover target is linked and has yet to report.
func (t *Tally) awaitsTarget() bool {
	target := t.State.Election.Target
	return target != 0 && t.linked(target) && !slices.Contains(t.known, target)
}

// mayReplaceWinner reports whether the winner's versions differ from those that wrote the data, and the taker is less
// than a segment behind. Both must be running: a start would cost more than the versions are worth. A missing library
// or damage on the winner justifies a longer, but bounded, wait.
func (t *Tally) mayReplaceWinner() bool {
	w, n := t.winner, t.taker
	if w == nil || n == nil || w.Inc == t.State.Election.Target {
		return false
	}
	if t.penalty(w.Inc) == maxPenalty || (t.penalty(w.Inc) >= damagePenalty && t.penalty(n.Inc) < damagePenalty) {
		return t.EnoughFor < LacksWait
	}
	return t.penalty(w.Inc) > 0 && w.Running && n.Running && t.EnoughFor < ReplaceWait && n.Position.LSN+SegmentBytes > w.Position.LSN
}

func (t *Tally) catchUp() LeaderOutcome {
	taker := t.State.NameOf(t.taker.Inc)
	if t.LastTaker == t.taker.Inc {
		return wait(fmt.Sprintf("waiting for %s to catch up to %s", taker, t.best) + t.donorAdvice())
	}
	return LeaderOutcome{
		To: t.taker.Inc, CatchUp: &CatchUp{Election: t.State.Election.Index, Donor: t.donor, End: t.best},
		Why: fmt.Sprintf("%s catches up from %s", taker, t.State.NameOf(t.donor)),
	}
}

// donorAdvice names the way out if the only node with the best position has priority 0 and sends no WAL. A standby that
// starts during some transactions accepts no connection before its promotion (PROTOCOL 5.6.g).
func (t *Tally) donorAdvice() string {
	barred := slices.ContainsFunc(t.reports, func(r Report) bool { return r.Inc == t.donor && r.Priority == 0 && t.State.InSets(r.Inc) })
	if !barred || t.winner != nil || !slices.Contains(t.FailedDonors, t.donor) {
		return ""
	}
	return fmt.Sprintf("; %s cannot send that WAL, and could be promoted instead if it were started with PGQUORUM_PRIORITY=1", t.State.NameOf(t.donor))
}

func (t *Tally) electWinner() LeaderOutcome {
	o := t.elect("F250", t.winner.Inc, fmt.Sprintf("%s has the best position %s of %d reports", t.State.NameOf(t.winner.Inc), t.best, len(t.reports)))
	o.Command.Elect.Forced = t.forced
	return o
}

func (t *Tally) elect(rule RuleID, candidate Incarnation, why string) LeaderOutcome {
	return LeaderOutcome{Why: why, Command: &Command{Elect: &Elect{
		Epoch: t.State.Election.Epoch, Election: t.State.Election.Index, Candidate: candidate,
		Reports: t.reports, Wait: t.wait, Rule: rule, Reason: why,
	}}}
}

func (t *Tally) whyNotCovered() LeaderOutcome {
	return wait(fmt.Sprintf("waiting for %s, which may hold acknowledged commits that no other node has", t.unreportedNames()))
}

func (t *Tally) whyNoCandidate() LeaderOutcome {
	text := "no node can be promoted:"
	for _, r := range t.Reports {
		why := r.WhyNot
		switch {
		case why != "":
		case !r.Known:
			why = "position unknown"
		case !t.State.InSets(r.Inc):
			why = "not in the durability set"
		case t.ignored[r.Inc] != "":
			why = t.ignored[r.Inc]
		case !t.reaches(r.Position, t.best):
			why = "has diverged from the best position"
		default:
			why = "must catch up, but the node with the latest WAL is unreachable"
		}
		text += fmt.Sprintf(" %s at %s (%s)", t.State.NameOf(r.Inc), r.Position, why)
	}
	return wait(text)
}
