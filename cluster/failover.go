// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"fmt"
	"slices"
	"time"
)

// Timeouts that decide when an epoch has failed.
const (
	PromoteDeadline = 2 * time.Second  // 5.1.f: for a new primary that sends no status
	ServeDeadline   = 3 * time.Second  // until then a new primary is expected to serve soon (3.4, 5.1.g)
	StuckDeadline   = 10 * time.Second // 5.1.e, 5.1.f
	StatusFresh     = time.Second      // an older status is stale
	BackoffFirst    = time.Second      // 5.1.f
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
	Degrade  time.Duration // PGQUORUM_DEGRADE: how long to wait with too few standbys; zero: forever
	ShortFor time.Duration // how long LacksSyncStandbys has been true

	Doubt time.Duration // how much longer this leader waits, because its own timers ran late (5.10)

	BlockedFor time.Duration // how long Blocked has been true
	RestartAge time.Duration // since the last step of a rolling restart

	// While an election is open:
	Reports      []TimedReport // sorted by incarnation
	Force        bool          // an operator accepts losing commits that no reporter has (5.9)
	Undo         bool          // an operator is rolling back the last upgrade (20.8)
	EnoughFor    time.Duration // how long Enough has been true
	LastTaker    Incarnation   // the node last asked to catch up; zero: none, or it has advanced since
	FailedDonors []Incarnation // nodes from which a taker got no WAL

	LeaderAge   time.Duration // since this node became leader
	TransferAge time.Duration // since it last tried to transfer raft leadership; zero: never

	// Deprecated: No rule reads it. See [PeerView.StarvedFor].
	CutFor time.Duration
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
				"stop all nodes, save any data that you were migrating, and start them on empty volumes", v.State.NameOf(v.State.Founder)))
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
		"F310", "5.1.g", "a paused cluster records the cause and waits",
		func(v *LeaderView) bool { return v.State.Paused && !v.operatorRequested() && v.electionReason() != "" },
		func(v *LeaderView) LeaderOutcome {
			return LeaderOutcome{Why: "paused: " + v.electionReason() + ". " + PauseRemedy, Trouble: true}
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
			if t := v.Down.Target; v.State.Member(t) != nil && (v.State.InSets(t) || v.Down.Cause.Undoes()) {
				o.Command.BeginElection.Target = t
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
			if p := v.peer(v.State.Primary()); p != nil && p.hasFreshStatus() && p.Status.StuckWhy != "" {
				return v.proposeElection("F360", CauseNoProgress, v.primaryName()+": "+p.Status.StuckWhy)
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
	if p == nil || v.State.FastOff || v.State.Async() {
		return false
	}
	var saw []Incarnation
	for i := range v.Peers {
		q := &v.Peers[i]
		if !q.Linked || !v.State.votesInAnyConfig(q.Inc) {
			continue
		}
		if q.Inc == p.Inc || !q.Evidence.About(p.Inc, p.Boot) {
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
		age := time.Duration(q.Status.GrantAgeMS)*time.Millisecond + max(0, q.StatusAge-v.Doubt) // a newer status may be unread
		if q.Status.GrantAgeMS < 0 || age >= v.State.Lease() {
			lapsed = append(lapsed, q.Inc)
		}
	}
	return v.State.HasMajority(lapsed)
}

// Stuck reports whether the primary has long been unable to serve clients although others could. It is also briefly
// true when storage shared by all nodes recovers, because they do not report that at the same instant.
func (v *LeaderView) Stuck() bool {
	p := v.peer(v.State.Primary())
	reportsStuck := p != nil && p.hasFreshStatus() && time.Duration(max(p.Status.StuckMS, p.Status.ShutMS))*time.Millisecond >= StuckDeadline
	if reportsStuck && p.Status.Refuses != "" { // no client is waiting, so a node that just returned gets time to stream: the others would lack what clients can read (3.6.b)
		return v.othersCouldServe(StuckDeadline)
	}
	return (reportsStuck || v.standbysStarve()) && v.OthersCouldServe()
}

// standbysStarve reports whether too few standbys have seen progress for commits to complete. That decides when the
// primary's own account is of no use: it is not heard, or has no lease. Voters may still be granting it one.
func (v *LeaderView) standbysStarve() bool {
	s := v.State
	p := v.peer(s.Primary())
	heard := p != nil && p.hasFreshStatus()
	commitsAlone := s.Async() || s.D.K == 0
	mayCommit := (heard && p.Status.LeaseLeftMS > 0) || (!heard && commitsAlone)
	if s.Phase != PhasePromoted || mayCommit {
		return false
	}
	fed := 0
	for _, inc := range s.D.Set {
		if q := v.peer(inc); inc != s.Primary() && (q == nil || q.StarvedFor < StuckDeadline) {
			fed++
		}
	}
	return fed < max(s.D.K, 1)
}

// promotionTimedOut reports whether the primary has failed to promote or to serve within the deadline and the back-off
// (PROTOCOL 5.1.f). One that still sends its status gets longer: under load, or during WAL replay, another election
// would only add delay, and each attempt gets more than the last.
func (v *LeaderView) promotionTimedOut() bool {
	p := v.peer(v.State.Primary())
	age, limit := v.EpochAge-v.Replayed, StuckDeadline+min(5*v.Backoff, BackoffMax)
	if p == nil || p.Status == nil || p.StatusAge >= PromoteDeadline+v.Doubt {
		age, limit = v.EpochAge, PromoteDeadline
	}
	if v.Served || age < max(limit, v.Backoff)+v.Doubt {
		return false
	}
	serving := p != nil && p.Status != nil && p.Status.Serving
	return v.State.Phase == PhasePromoting || (!serving && v.OthersCouldServe())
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
		if q.hasFreshStatus() && q.Status.Eligible && q.Status.Known && q.Status.StuckWhy == "" {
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

// NextBackoff is the delay after this many consecutive epochs that never served (PROTOCOL 5.1.f).
func NextBackoff(attempts int) time.Duration {
	if attempts <= 0 {
		return 0
	}
	return min(BackoffFirst<<min(attempts-1, 10), BackoffMax)
}
