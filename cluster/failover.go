// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"fmt"
	"slices"
	"time"
)

// When the raft leader gives up on the primary and opens an election.
//
// An election costs an outage, and cannot be taken back once it is open. So each cause needs proof: the primary's own
// word, the evidence of every reachable voter, or a timeout that a majority confirms. A primary that is alive but makes
// no progress is replaced only if the others could do better. election.go decides how an open election ends.
//
// Raft's leader and the primary are different roles: the leader decides, and the primary runs Postgres read-write.
//
// An epoch is the term of one primary, which serves only while a majority of voters grants it a lease. Evidence is a
// node's proof that another's PID 1 has died. State.D.Set has the primary and its synchronous standbys, of which a
// commit needs K. Nodes "cover" that set if each acknowledged commit must be on one of them.

// Timeouts that decide when an epoch has failed.
const (
	PromoteDeadline = 2 * time.Second  // 5.1.f: for a new primary that sends no status
	ServeDeadline   = 3 * time.Second  // until then a new primary is expected to serve soon (3.4, 5.1.g)
	StuckDeadline   = 10 * time.Second // for a primary that is heard, and makes no progress (5.1.e, 5.1.f)
	StatusFresh     = time.Second      // an older status is stale
	BackoffFirst    = time.Second      // the pause before a second attempt, when a new primary has never served; it doubles (5.1.f)
	BackoffMax      = 30 * time.Second
)

// LeaderView is the input of the raft leader's tables. Ages are measured on the raft leader's clock.
type LeaderView struct {
	State *State
	Self  Incarnation
	Peers []PeerView // every member and every node that wants to join, this one included; sorted by incarnation

	PhaseAge time.Duration // since this leader saw the phase begin, or became leader
	EpochAge time.Duration // since this leader saw the epoch begin, or became leader
	Replayed time.Duration // epoch age at the last progress of anything that its primary waits for
	Backoff  time.Duration // how old the epoch must be before it can fail by a timeout
	Served   bool          // the primary has served in this epoch
	Down     *PgDown       // the primary has resigned this epoch; nil: it has not
	StuckFor time.Duration // how long Stuck has been true
	Degrade  Degrade       // this node's PGQUORUM_DEGRADE
	ShortFor time.Duration // how long LacksSyncStandbys has been true

	InPlace bool // the leader is a node in place, and so the only member (PROTOCOL 27)
	// Doubt is added to timeouts while this leader's own timers run late. On an overloaded machine, a peer's silence may
	// only mean that the leader has not read its messages yet (PROTOCOL 5.10).
	Doubt time.Duration

	BlockedFor    time.Duration // how long Blocked has been true
	StopsAloneFor time.Duration // how long there has been a StandbyStoppingAlone
	RestartAge    time.Duration // since the last step of a rolling restart

	// While an election is open:
	Reports      []TimedReport // sorted by incarnation
	Force        bool          // an operator accepts losing commits that no reporter has (5.9)
	Undo         bool          // an operator is rolling back the last upgrade (20.8)
	EnoughFor    time.Duration // how long Enough has been true
	LastTaker    Incarnation   // the node last asked to catch up; zero: none, or it has advanced since
	FailedDonors []Incarnation // nodes from which a taker got no WAL

	LeaderAge   time.Duration // since this node became leader
	TransferAge time.Duration // since it last tried to transfer raft leadership; zero: never
}

// PeerView is what the raft leader knows of one node.
type PeerView struct {
	Inc       Incarnation
	Linked    bool          // a link is up, or it is the leader itself
	LinkAge   time.Duration // since the link came up or went down
	Status    *Status       // the last one; nil: there was none from this boot
	StatusAge time.Duration
	Evidence  *Evidence // the newest that the node has reported, or the raft leader's own
	Join      *Member   // its join request; nil: none

	// StarvedFor is how long it has neither received WAL nor been known to have all of it; zero while it is not heard.
	StarvedFor time.Duration
}

// TimedReport is a report with its age.
type TimedReport struct {
	Report
	Age time.Duration
}

// LeaderOutcome is the raft leader's decision: at most one action.
type LeaderOutcome struct {
	Command  *Command
	Conf     *MemberChange
	CatchUp  *CatchUp
	Upgrade  *UpgradeRequest
	To       Incarnation // who gets CatchUp or Upgrade
	Transfer Incarnation // who should lead raft instead
	Why      string
	Trouble  bool // an operator is needed
}

func wait(why string) LeaderOutcome { return LeaderOutcome{Why: why} }

// Failover is the raft leader's failover decision (PROTOCOL 5).
func Failover(v *LeaderView) Decision[LeaderOutcome] {
	if v.electing() {
		return Decide(ElectionTable(), v.tally())
	}
	return Decide(FailoverTable(), v)
}

func (v *LeaderView) electing() bool { return v.State.Phase == PhaseElecting }

// FailoverTable is what the raft leader does about the primary while no election is open (PROTOCOL 5.1).
func FailoverTable() []Rule[LeaderView, LeaderOutcome] { return failoverTable }

var failoverTable = slices.Concat(inhibitRules, causeRules)

// inhibitRules are the rows that prevent an election.
var inhibitRules = []Rule[LeaderView, LeaderOutcome]{
	{
		"F100", "9.3", "the founder lost its volume before initdb finished, so the bootstrap cannot complete",
		(*LeaderView).founderLost,
		func(v *LeaderView) LeaderOutcome {
			return wait(fmt.Sprintf("the volume of %s was emptied before it had initialised the cluster's data, so the bootstrap cannot complete; "+
				"stop all nodes, move their volumes aside, and start them again with any data that you were migrating", v.State.NameOf(v.State.Founder)))
		},
	},
	{
		"F110", "9.3", "before the first epoch there is nothing to fail over",
		func(v *LeaderView) bool { return v.State.Phase == PhaseBlank },
		func(v *LeaderView) LeaderOutcome {
			return wait(fmt.Sprintf("waiting for the data of %s, the founder", v.State.NameOf(v.State.Founder)))
		},
	},
	{
		"F305", "27.4", "a node in place has no other to take over, so no timeout ends its epoch",
		func(v *LeaderView) bool { return v.InPlace && v.suspectsPrimary() },
		func(*LeaderView) LeaderOutcome { return LeaderOutcome{} },
	},
	{
		"F310", "5.1.g", "a paused cluster records the cause and waits",
		func(v *LeaderView) bool { return v.State.Paused && !v.operatorRequested() && v.electionReason() != "" },
		func(v *LeaderView) LeaderOutcome {
			return LeaderOutcome{Why: "paused: " + v.electionReason() + ". " + PauseRemedy, Trouble: true}
		},
	},
	{
		"F312", "10.3.b", "a majority of voters is stopping: the primary is to resume when they return",
		func(v *LeaderView) bool { return v.majorityStops() && v.suspectsPrimary() },
		func(*LeaderView) LeaderOutcome { return wait("most nodes are stopping") },
	},
	{
		"F314", "10.4", "a majority of voters has just started: the primary gets some seconds to do so too",
		func(v *LeaderView) bool { return v.awaitsReturn() && v.suspectsPrimary() },
		func(v *LeaderView) LeaderOutcome {
			return wait(fmt.Sprintf("waiting up to %s for %s, the primary, to start", ReturnWait, v.primaryName()))
		},
	},
}

// PauseRemedy is the remedy for a paused cluster without a primary.
const PauseRemedy = "`pgquorum switchover [NODE]` chooses a primary; `pgquorum resume` turns automatic failover back on"

// electionReason returns why an election would be opened if the cluster were not paused, or "".
func (v *LeaderView) electionReason() string { return Decide(causeRules, v).Outcome.Why }

// causeRules are the reasons to open an election, by precedence. The detail strings end up in the replicated history.
var causeRules = []Rule[LeaderView, LeaderOutcome]{
	{
		"F320", "5.1.d", "an operator wants an election or a switchover",
		(*LeaderView).operatorRequested,
		func(v *LeaderView) LeaderOutcome {
			o := v.proposeElection("F320", v.Down.Cause, v.primaryName()+": "+v.Down.Why)
			// BeginElection would be rejected for a target that cannot win, so such a one is left out.
			target := v.Down.Target
			targetMayWin := v.State.InSets(target) || v.Down.Cause.Undoes()
			if v.State.Member(target) != nil && targetMayWin {
				o.Command.BeginElection.Target = target
			}
			return o
		},
	},
	{
		"F330", "5.1.b", "the primary itself reports that its Postgres has exited",
		(*LeaderView).primaryResigned,
		func(v *LeaderView) LeaderOutcome {
			return v.proposeElection("F330", CausePgDown, v.primaryName()+": "+v.Down.Why)
		},
	},
	{
		"F340", "5.1.c, 6", "every reachable voter saw the primary's PID 1 die",
		(*LeaderView).allSawDeath,
		func(v *LeaderView) LeaderOutcome {
			return v.proposeElection("F340", CauseEvidence, "every reachable voter saw "+v.primaryName()+"'s container die")
		},
	},
	{
		"F350", "5.1.a", "a majority of voters has granted no lease for a whole lease period",
		(*LeaderView).leaseLapsed,
		func(v *LeaderView) LeaderOutcome {
			return v.proposeElection("F350", CauseLeaseLapsed, fmt.Sprintf("no majority has granted %s a lease for %s", v.primaryName(), v.State.Lease()))
		},
	},
	{
		"F360", "5.1.e", "the primary runs but cannot serve clients, although others could",
		func(v *LeaderView) bool { return v.Stuck() && v.StuckFor >= StatusFresh+v.Doubt },
		func(v *LeaderView) LeaderOutcome {
			if status := v.primaryStatus(); status != nil && status.StuckWhy != "" {
				return v.proposeElection("F360", CauseNoProgress, v.primaryName()+": "+status.StuckWhy)
			}
			return v.proposeElection("F360", CauseNoProgress, fmt.Sprintf("commits on %s have been blocked, or reached no standby, for %s", v.primaryName(), StuckDeadline))
		},
	},
	{
		"F370", "5.1.f", "the new primary does not serve in time",
		(*LeaderView).promotionTimedOut,
		func(v *LeaderView) LeaderOutcome {
			return v.proposeElection("F370", CauseTimeout, v.primaryName()+" has not begun to serve in time")
		},
	},
	{
		"F399", "", "nothing to do",
		func(*LeaderView) bool { return true },
		func(*LeaderView) LeaderOutcome { return LeaderOutcome{} },
	},
}

func (v *LeaderView) proposeElection(rule RuleID, c Cause, detail string) LeaderOutcome {
	b := &BeginElection{Epoch: v.epoch() + 1, Cause: c, Rule: rule, Detail: detail}
	return LeaderOutcome{Command: &Command{BeginElection: b}, Why: string(c) + ": " + detail}
}

// primaryName names the current epoch's primary.
func (v *LeaderView) primaryName() string { return string(v.State.NameOf(v.State.Primary())) }

// primaryStatus returns what the primary has just reported, or nil if it is not heard.
func (v *LeaderView) primaryStatus() *Status {
	p := v.peer(v.State.Primary())
	if p == nil || !p.hasFreshStatus() {
		return nil
	}
	return p.Status
}

// primaryResigned reports whether the primary has announced the end of its epoch.
func (v *LeaderView) primaryResigned() bool { return v.Down != nil && v.Down.Epoch == v.epoch() }

// operatorRequested reports whether an operator wants the epoch to end.
func (v *LeaderView) operatorRequested() bool {
	return v.primaryResigned() && v.Down.Cause.ByOperator()
}

// allSawDeath reports whether all voters that the leader can reach, a majority, have evidence that the primary's PID 1
// has died in its present boot.
func (v *LeaderView) allSawDeath() bool {
	p := v.State.Member(v.State.Primary())
	if p == nil || !v.State.acceptsEvidence() {
		return false
	}
	var saw []Incarnation
	for i := range v.Peers {
		q := &v.Peers[i]
		if !q.Linked || !v.State.votesInAnyConfig(q.Inc) {
			continue
		}
		primaryIsLinked := q.Inc == p.Inc
		if primaryIsLinked || !q.Evidence.About(p.Inc, p.Boot) {
			return false
		}
		saw = append(saw, q.Inc)
	}
	return v.State.HasMajority(saw)
}

// leaseLapsed reports whether a majority of voters report no grant for a whole lease.
func (v *LeaderView) leaseLapsed() bool {
	if v.EpochAge < v.State.Lease() {
		return false
	}
	var lapsed []Incarnation
	for i := range v.Peers {
		q := &v.Peers[i]
		if !q.hasFreshStatus() || q.Status.Epoch != v.epoch() {
			continue
		}
		// While the leader is in doubt, a newer status may lie unread, so that time does not count.
		sinceStatus := max(0, q.StatusAge-v.Doubt)
		sinceGrant := time.Duration(q.Status.GrantAgeMS)*time.Millisecond + sinceStatus
		neverGranted := q.Status.GrantAgeMS < 0
		if neverGranted || sinceGrant >= v.State.Lease() {
			lapsed = append(lapsed, q.Inc)
		}
	}
	return v.State.HasMajority(lapsed)
}

// Stuck reports whether the primary has long been unable to serve clients although others could. It is also briefly
// true when storage shared by all nodes recovers, because they do not report that at the same instant.
func (v *LeaderView) Stuck() bool {
	status := v.primaryStatus()
	// StuckMS is for how long its commits or its Postgres have hung, and ShutMS for how long it has accepted no
	// connection.
	reportsStuck := status != nil && time.Duration(max(status.StuckMS, status.ShutMS))*time.Millisecond >= StuckDeadline
	if reportsStuck && status.Refuses != "" {
		// The primary refuses writes, so no client is waiting. But clients can read commits there that no standby has,
		// and a failover would lose those. A node that has just returned thus gets time to stream them (PROTOCOL 3.6.b).
		return v.othersCouldServe(StuckDeadline)
	}
	return (reportsStuck || v.standbysStarve()) && v.OthersCouldServe()
}

// standbysStarve reports whether too few standbys have seen progress for commits to complete. That decides when the
// primary's own account is of no use: it is not heard, or has no lease. Voters may still be granting it one.
func (v *LeaderView) standbysStarve() bool {
	s := v.State
	status := v.primaryStatus()
	speaksForItself := status != nil && status.LeaseLeftMS > 0
	needsNoStandby := s.Async() || s.D.K == 0
	mayCommitUnheard := status == nil && needsNoStandby
	if s.Phase != PhasePromoted || speaksForItself || mayCommitUnheard {
		return false
	}
	progressing := 0
	for _, inc := range s.D.Set {
		standby := v.peer(inc)
		starves := standby != nil && standby.StarvedFor >= StuckDeadline
		if inc != s.Primary() && !starves {
			progressing++
		}
	}
	return progressing < max(s.D.K, 1)
}

// promotionTimedOut reports whether the primary has failed to promote or to serve within the deadline and the back-off
// (PROTOCOL 5.1.f). One that still sends its status gets longer: under load, or during WAL replay, another election
// would only add delay, and each attempt gets more than the last.
func (v *LeaderView) promotionTimedOut() bool {
	p := v.peer(v.State.Primary())
	hasStatus := p != nil && p.Status != nil

	waited, limit := v.EpochAge, PromoteDeadline
	if hasStatus && p.StatusAge < PromoteDeadline+v.Doubt {
		waited = v.EpochAge - v.Replayed // since its last progress
		limit = StuckDeadline + min(5*v.Backoff, BackoffMax)
	}
	if v.Served || waited < max(limit, v.Backoff)+v.Doubt {
		return false
	}
	if v.State.Phase == PhasePromoting {
		return true
	}
	// A promoted primary may be waiting for a standby, as any other would have to.
	serving := hasStatus && p.Status.Serving
	return !serving && v.OthersCouldServe()
}

// OthersCouldServe reports whether a majority of voters and a covering set of data nodes are linked without the
// primary.
func (v *LeaderView) OthersCouldServe() bool { return v.othersCouldServe(0) }

// othersCouldServe ignores nodes that have been linked for less than linked. A node whose disk or Postgres hangs could
// not serve either.
func (v *LeaderView) othersCouldServe(linked time.Duration) bool {
	var voters, data []Incarnation
	for i := range v.Peers {
		q := &v.Peers[i]
		if !q.Linked || q.LinkAge < linked || q.Inc == v.State.Primary() {
			continue
		}
		voters = append(voters, q.Inc)
		couldWin := q.hasFreshStatus() && q.Status.Eligible && q.Status.Known
		if couldWin && q.Status.StuckWhy == "" {
			data = append(data, q.Inc)
		}
	}
	return v.State.HasMajority(voters) && v.State.Covered(data) && len(data) > 0
}

func (v *LeaderView) peer(inc Incarnation) *PeerView {
	for i := range v.Peers {
		if v.Peers[i].Inc == inc {
			return &v.Peers[i]
		}
	}
	return nil
}

func (v *LeaderView) linked(inc Incarnation) bool {
	p := v.peer(inc)
	return p != nil && p.Linked
}

// hasFreshStatus reports whether the last status is recent enough to rely on.
func (p *PeerView) hasFreshStatus() bool { return p.Status != nil && p.StatusAge <= StatusFresh }

// isHeard reports whether the node is linked and sends its status. A frozen node may keep its link for a while.
func (p *PeerView) isHeard() bool { return p.Linked && p.hasFreshStatus() }

// goneFor reports whether a node has had no link for that long, or is not known at all.
func (v *LeaderView) goneFor(inc Incarnation, d time.Duration) bool {
	p := v.peer(inc)
	return p == nil || (!p.Linked && p.LinkAge >= d)
}

// NextBackoff is the delay after this many consecutive epochs that never served (PROTOCOL 5.1.f).
func NextBackoff(attempts int) time.Duration {
	if attempts <= 0 {
		return 0
	}
	return min(BackoffFirst<<min(attempts-1, 10), BackoffMax)
}
