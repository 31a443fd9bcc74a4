// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
)

// Who becomes the next primary, and when.
//
// While an election is open, each voter fences the old epoch: it stops receiving and acknowledging its WAL. Then it
// reports where its own WAL ends, its "position". The raft leader collects these reports. It may end the election once
//
//  1. a majority of voters have reported, so that the old primary gets no new lease;
//  2. the reports "cover" the durability set: so many of its members have reported a position that each acknowledged
//     commit is on one of them. The best of these positions then contains all such commits;
//  3. the old primary's last lease is over, so that it no longer serves.
//
// A node with the best position wins. If none of those may win, another one, the "taker", first streams the missing
// WAL from such a node, the "donor".
//
// This file only proposes. Every node checks the proposal again when it applies it, in apply_election.go.
//
// The durability set is the primary with its synchronous standbys. A node's WAL is "discontinued" if it was reset or
// has lost its end. Of the raft leader's times, PhaseAge is for how long it has seen the election open, EnoughFor for
// how long the three conditions have held, and Doubt what it adds to a timeout while its own timers run late.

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

// SlowTargetWait replaces TargetWait in a switchover whose target keeps sending its status (PROTOCOL 10.1.f).
const SlowTargetWait = 5 * time.Second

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

// tally counts the reports. Each step uses the results of those before it.
func (v *LeaderView) tally() *Tally {
	t := &Tally{LeaderView: v}
	t.admitLastResort() // it may replace t.Reports
	t.ignored = t.ignoredPositions()
	for i := range t.Reports {
		t.count(&t.Reports[i])
	}
	t.lost = LostBytes(t.reports, t.best)
	t.forced = t.lastResort || t.mayForce()
	t.wait, t.leaseLeft = t.leaseWait()
	t.winner = t.bestCandidate(func(r *TimedReport) bool { return r.Position == t.best })

	donor := slices.IndexFunc(t.Reports, func(r TimedReport) bool {
		return t.positionCounts(&r) && r.Position == t.best && t.linked(r.Inc)
	})
	if donor >= 0 {
		t.donor = t.Reports[donor].Inc
		t.taker = t.bestCandidate(t.canCatchUp)
	}
	return t
}

// count adds one report to the tally. An ignored position goes into Elect as unknown, so that the nodes that check the
// proposal find the same best position.
func (t *Tally) count(r *TimedReport) {
	if !t.isValid(r) {
		return
	}
	report := r.Report
	report.Known = r.Known && t.ignored[r.Inc] == ""
	t.reports = append(t.reports, report)
	t.voters = append(t.voters, r.Inc)
	if t.positionCounts(r) {
		t.known = append(t.known, r.Inc)
		t.best = maxPosition(t.best, r.Position)
	}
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
	member, election := t.State.Member(r.Inc), t.State.Election
	if member == nil || member.Quarantined {
		return false
	}
	// A report from before the node's last start (its Boot), or for another election, proves nothing. Promise is the
	// epoch below which the node acknowledges no WAL.
	isCurrent := r.Boot == member.Boot && r.Election == election.Index
	hasFenced := r.Promise >= election.Epoch
	return isCurrent && hasFenced && !r.claimsEmptyPosition()
}

// claimsEmptyPosition reports whether a report contradicts itself: it knows its position, and names none.
func (r Report) claimsEmptyPosition() bool {
	return r.Known && (r.Position.Timeline == 0 || r.Position.LSN == 0)
}

// hasPosition reports whether r is a valid report of a data node that knows its position.
func (t *Tally) hasPosition(r *TimedReport) bool {
	return t.isValid(r) && r.Known && !t.State.Member(r.Inc).Witness
}

// positionCounts reports whether the position of a report counts.
func (t *Tally) positionCounts(r *TimedReport) bool {
	return t.hasPosition(r) && t.ignored[r.Inc] == ""
}

// mayWin reports whether a node may become primary, whatever its position. One outside the durability set may do so
// only if the election is forced.
func (t *Tally) mayWin(r *TimedReport) bool {
	if !r.Eligible || !t.State.IsVoter(r.Inc) {
		return false
	}
	return t.State.InSets(r.Inc) || t.forced
}

// compareCandidates ranks two nodes that may win: negative when a is preferred. The first criterion in which they
// differ decides (PROTOCOL 5.4.a, 5.4.b).
func (t *Tally) compareCandidates(a, b *TimedReport) int {
	target := t.State.Election.Target // the node that an operator chose
	staysPrimary := func(r *TimedReport) bool { return r.Inc == t.State.Primary() && r.Running && target == 0 }
	return cmp.Or(
		b.Position.Compare(a.Position),
		trueFirst(t.survivesUpgrade(a.Inc), t.survivesUpgrade(b.Inc)),
		trueFirst(a.Inc == target, b.Inc == target),
		cmp.Compare(t.penalty(a.Inc), t.penalty(b.Inc)),
		cmp.Compare(b.Priority, a.Priority),
		trueFirst(a.Running, b.Running), // a start takes longer than a promotion
		trueFirst(staysPrimary(a), staysPrimary(b)),
		cmp.Compare(a.Backlog, b.Backlog), // a promotion first replays all WAL
		cmp.Compare(a.Inc, b.Inc))
}

// trueFirst is a comparison by which true sorts before false.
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
		if !t.positionCounts(r) || !t.mayWin(r) || !fits(r) {
			continue
		}
		if top == nil || t.compareCandidates(r, top) < 0 {
			top = r
		}
	}
	return top
}

// canCatchUp reports whether a node can stream up to the best position. If there is a winner already, only a node with
// a lower penalty is worth the time.
func (t *Tally) canCatchUp(r *TimedReport) bool {
	if !t.linked(r.Inc) || !t.reaches(r.Position, t.best) {
		return false
	}
	return t.winner == nil || t.penalty(r.Inc) < t.penalty(t.winner.Inc)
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
	damagePenalty = 500  // for a damaged page: above any number of differences in a status (PROTOCOL 24.4)
	maxPenalty    = 1000 // for a node that could hardly work as the primary
)

// ignoredPositions returns the nodes whose position is treated as unknown, with the reason. WAL that only such a node
// holds would keep the others from serving. None of it was acknowledged: the other reports cover the durability set by
// themselves, and one of them may win. This does not hold in async mode, where a primary acknowledges alone.
func (t *Tally) ignoredPositions() map[Incarnation]string {
	if t.State.Async() {
		return t.ignoredPositionsAsync()
	}
	deposed := func(i Incarnation) bool { return t.deposedReason(i) != "" }
	unavailable := func(i Incarnation) bool { return t.unavailableReason(i) != "" }
	mayIgnoreDeposed := t.canElectWithout(deposed)
	mayIgnoreBoth := t.canElectWithout(func(i Incarnation) bool { return deposed(i) || unavailable(i) })
	ignored := map[Incarnation]string{}
	for _, m := range t.State.Members {
		switch {
		case mayIgnoreDeposed && deposed(m.Inc):
			ignored[m.Inc] = t.deposedReason(m.Inc)
		case mayIgnoreBoth && unavailable(m.Inc):
			ignored[m.Inc] = t.unavailableReason(m.Inc)
		}
	}
	return ignored
}

// ignoredPositionsAsync returns the disconnected nodes that may not win: no node could win while one of them has the
// best position. The loss stays bounded, because row F245 still compares the winner with the primary's last known end.
func (t *Tally) ignoredPositionsAsync() map[Incarnation]string {
	ignored := map[Incarnation]string{}
	for i := range t.Reports {
		r := &t.Reports[i]
		if t.hasPosition(r) && !t.mayWin(r) && t.isDisconnected(r.Inc) {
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
// another node. A primary nearly always has the most WAL, and so would otherwise win the very election that its own
// failure has caused (PROTOCOL 5.4.a).
func (t *Tally) deposedReason(inc Incarnation) string {
	if inc != t.State.Primary() {
		return ""
	}
	e := t.State.Election
	switch {
	case e.Cause == CauseNoProgress:
		return "its commits reached no standby"
	case e.Cause == CausePgDown:
		return "its Postgres has exited"
	case e.Cause == CauseUpgrade && !t.declinedUpgrade(inc):
		return "its data was to be upgraded"
	case e.Cause == CauseOperator && e.Target != inc:
		return "an operator has replaced it"
	}

	// The other reasons blame its network. A node that has only just started has not tried that yet.
	if !t.ranAsPrimary(inc) {
		return ""
	}
	timedOut := e.Cause == CauseLeaseLapsed || e.Cause == CauseTimeout
	switch {
	case timedOut && t.isFarAhead(inc):
		return "it could not send its WAL"
	case e.Cause == CauseTimeout && t.wasReelected():
		return "it was elected again, and has not served"
	}
	return ""
}

// ranAsPrimary reports whether a node has been the primary since its PID 1 started.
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
		r := &t.Reports[i]
		if !t.hasPosition(r) {
			continue
		}
		if r.Inc == old {
			own = r.Position.LSN
		} else {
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
		r := &t.Reports[i]
		if !t.hasPosition(r) || without(r.Inc) {
			continue
		}
		others = append(others, r)
		who = append(who, r.Inc)
		best = maxPosition(best, r.Position)
	}
	couldWin := func(r *TimedReport) bool { return t.mayWin(r) && t.reaches(r.Position, best) }
	return t.State.Covered(who) && slices.ContainsFunc(others, couldWin)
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
	if t.forced || t.State.Covered(t.known) {
		return true
	}
	othersHadTime := t.PhaseAge >= PrimaryAlone
	return othersHadTime && t.State.Decisive(t.known)
}

// oldLeaseMayRun reports whether the old primary may still hold a lease.
func (t *Tally) oldLeaseMayRun() bool { return t.wait == WaitLease && t.leaseLeft > 0 }

// leaseWait returns how the old primary's lease ends, and how long it may still last (PROTOCOL 5.3.c). There is no need
// to wait if the old primary reports that it has killed its Postgres, or if every reporting voter has seen it die.
// Otherwise the lease lasts as long as the longest grant in the reports. These are a majority, so one of them took part
// in the last lease.
func (t *Tally) leaseWait() (Wait, time.Duration) {
	if len(t.State.Voters()) == 1 {
		return WaitNone, 0
	}
	old := t.State.Primary()
	oldMember := t.State.Member(old)
	allSawDeath := oldMember != nil && t.State.acceptsEvidence()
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
		allSawDeath = allSawDeath && r.Evidence.About(old, oldMember.Boot)
	}
	if allSawDeath {
		return WaitEvidence, 0
	}
	return WaitLease, left
}

// acceptsEvidence reports whether evidence of the primary's death may replace the wait for its lease. Evidence can be
// forged. In quorum mode that loses no commit, because the fenced standbys acknowledge none, but in async mode the old
// primary would go on committing alone (PROTOCOL 3.5.c, 6.7).
func (s *State) acceptsEvidence() bool { return !s.Async() && !s.FastOff }

// ElectionTable is what the raft leader does while an election is open. The first row whose condition holds decides,
// so a row that elects is reached only when no row above it has a reason to wait (PROTOCOL 5.3, 5.4).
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
			waitsForBetter := t.EnoughFor < t.betterWait() && t.mayImprove()
			return waitsForBetter || t.awaitsTarget()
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
		mayReport := p.isHeard() && !p.Status.Copying && p.Status.Holds != HoldsDiscontinued
		wouldCount := t.State.InSets(p.Inc) && t.ignored[p.Inc] == ""
		return mayReport && wouldCount && !slices.Contains(t.known, p.Inc)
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

// awaitsTarget reports whether the switchover target is linked, has yet to report, and still has time for that. One that
// is heard is only slow. Without it the stopped primary would win, whose start on such a machine takes much longer.
func (t *Tally) awaitsTarget() bool {
	target := t.State.Election.Target
	if target == 0 || !t.linked(target) || slices.Contains(t.known, target) {
		return false
	}
	limit := TargetWait
	if t.State.Election.Cause == CauseSwitchover && t.peer(target).isHeard() {
		limit = SlowTargetWait
	}
	return t.EnoughFor < limit+t.Doubt
}

// mayReplaceWinner reports whether it is worth waiting for the taker to catch up, because it would be a better primary
// than the winner. An operator's choice is never replaced.
func (t *Tally) mayReplaceWinner() bool {
	winner, taker := t.winner, t.taker
	if winner == nil || taker == nil || winner.Inc == t.State.Election.Target {
		return false
	}

	// A missing library or a damaged page justifies a long wait, however far behind the taker is.
	penalty := t.penalty(winner.Inc)
	onlyWinnerIsDamaged := penalty >= damagePenalty && t.penalty(taker.Inc) < damagePenalty
	if penalty == maxPenalty || onlyWinnerIsDamaged {
		return t.EnoughFor < LacksWait
	}

	// Other differences are worth only a moment, and not a start of Postgres.
	takerIsClose := taker.Position.LSN+SegmentBytes > winner.Position.LSN
	wouldBeQuick := winner.Running && taker.Running && takerIsClose
	return penalty > 0 && wouldBeQuick && t.EnoughFor < ReplaceWait
}

// catchUp tells the taker to stream from the donor, or waits if it has just been told.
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
	barredByPriority := slices.ContainsFunc(t.reports, func(r Report) bool {
		return r.Inc == t.donor && r.Priority == 0 && t.State.InSets(r.Inc)
	})
	if !barredByPriority || t.winner != nil || !slices.Contains(t.FailedDonors, t.donor) {
		return ""
	}
	return fmt.Sprintf("; %s cannot send that WAL, and could be promoted instead if it were started with PGQUORUM_PRIORITY=1", t.State.NameOf(t.donor))
}

func (t *Tally) electWinner() LeaderOutcome {
	o := t.elect("F250", t.winner.Inc, fmt.Sprintf("%s has the best position %s of %d reports", t.State.NameOf(t.winner.Inc), t.best, len(t.reports)))
	o.Command.Elect.Forced = t.forced
	return o
}

// elect proposes the end of the election. The command carries the reports, so that every node can check it.
func (t *Tally) elect(rule RuleID, candidate Incarnation, why string) LeaderOutcome {
	return LeaderOutcome{Why: why, Command: &Command{Elect: &Elect{
		Epoch: t.State.Election.Epoch, Election: t.State.Election.Index, Candidate: candidate,
		Reports: t.reports, Wait: t.wait, Rule: rule, Reason: why,
	}}}
}

func (t *Tally) whyNotCovered() LeaderOutcome {
	return wait(fmt.Sprintf("waiting for %s, which may hold acknowledged commits that no other node has", t.unreportedNames()))
}

// whyNoCandidate tells the operator, for each node that has reported, what keeps it from winning.
func (t *Tally) whyNoCandidate() LeaderOutcome {
	var text strings.Builder
	text.WriteString("no node can be promoted:")
	for _, r := range t.Reports {
		why := r.WhyNot
		switch {
		case why != "": // the node has given its own reason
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
		fmt.Fprintf(&text, " %s at %s (%s)", t.State.NameOf(r.Inc), r.Position, why)
	}
	return wait(text.String())
}
