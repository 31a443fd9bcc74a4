// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"fmt"
	"slices"
	"time"
)

// When an epoch has failed.
const (
	PromoteDeadline = 2 * time.Second  // 5.1.f: of a new primary that is not heard
	ServeDeadline   = 3 * time.Second  // until then a new primary is expected to serve soon (3.4, 5.1.g)
	StuckDeadline   = 10 * time.Second // 5.1.e, 5.1.f
	StatusFresh     = time.Second      // an older status says nothing about now
	BackoffFirst    = time.Second      // 5.1.f
	BackoffMax      = 30 * time.Second
)

// LeaderView is all that the leader's tables may know. Ages are measured on the leader's clock.
type LeaderView struct {
	State *State
	Self  Incarnation
	Peers []PeerView // every member and every node that wants to join, this one included; sorted by incarnation

	PhaseAge time.Duration // since this leader saw the phase begin, or became leader
	EpochAge time.Duration // since this leader saw the epoch begin, or became leader
	Replayed time.Duration // how old the epoch was when a replay last advanced for which its primary has to wait
	Backoff  time.Duration // how old the epoch must be before it can fail by a timeout
	Served   bool          // the primary has served in this epoch
	Down     *PgDown       // the primary gives up this epoch; nil: it does not
	CutFor   time.Duration // how long CutOff has been true
	StuckFor time.Duration // how long Stuck has been true
	Degrade  time.Duration // after how long with too few standbys the cluster goes on with fewer; zero: never
	ShortFor time.Duration // how long Short has been true

	BlockedFor time.Duration // how long Blocked has been true

	// While an election is open:
	Reports      []TimedReport // sorted by incarnation
	Force        bool          // an operator gives up the commits that no reporter has (5.9)
	Undo         bool          // an operator goes back to the data from before the last upgrade (20.8)
	EnoughFor    time.Duration // how long Enough has been true
	LastTaker    Incarnation   // who was asked last to catch up; zero: nobody, or it has got further since
	FailedDonors []Incarnation // nodes from which a taker got no WAL

	LeaderAge   time.Duration // since this node became leader
	TransferAge time.Duration // since it last tried to give leadership away; zero: it did not
}

// PeerView is what the leader knows of one node.
type PeerView struct {
	Inc       Incarnation
	Linked    bool          // a link is up, or it is the leader itself
	LinkAge   time.Duration // since the link came up or went down
	Status    *Status       // the last one; nil: there was none from this boot
	StatusAge time.Duration
	Evidence  *Evidence // the newest that the node has told us, or the leader's own
	Join      *Member   // what the node asks to become; nil: it does not ask
}

// TimedReport is a report, and how long ago it came.
type TimedReport struct {
	Report
	Age time.Duration
}

// LeaderOutcome is what the leader should do: one thing, or nothing.
type LeaderOutcome struct {
	Command  *Command
	Conf     *MemberChange
	CatchUp  *CatchUp
	Upgrade  *UpgradeOrder
	To       Incarnation // who gets CatchUp or Upgrade
	Transfer Incarnation // who should lead raft instead
	Why      string
	Trouble  bool // an operator is needed
}

func wait(why string) LeaderOutcome { return LeaderOutcome{Why: why} }

// Failover is the leader's whole failover decision (PROTOCOL 5).
func Failover(v *LeaderView) Decision[LeaderOutcome] {
	if v.electing() {
		return Decide(ElectionTable(), v.tally())
	}
	return Decide(FailoverTable(), v)
}

func (v *LeaderView) electing() bool { return v.State.Phase == PhaseElecting }

// FailoverTable is what the leader does about the primary while no election is open (PROTOCOL 5.1).
func FailoverTable() []Rule[LeaderView, LeaderOutcome] { return failoverTable }

var failoverTable = slices.Concat(inhibitRules, causeRules)

// inhibitRules are the rows that keep the leader from opening an election.
var inhibitRules = []Rule[LeaderView, LeaderOutcome]{
	{
		"F100", "9.3", "a founder that lost its volume before it had made the data will never have any",
		(*LeaderView).founderLost,
		func(v *LeaderView) LeaderOutcome {
			return wait(fmt.Sprintf("the volume of %s, which was to make the cluster's data, was emptied before it had: this cluster never began; "+
				"stop all nodes, copy away the data that you brought along, if any, and start them on empty volumes", v.State.NameOf(v.State.Founder)))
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
			return LeaderOutcome{Why: "paused: " + v.electionReason() + ". " + WayOutOfPause, Trouble: true}
		},
	},
}

// WayOutOfPause is what ends the wait of a paused cluster without a primary.
const WayOutOfPause = "`pgquorum switchover [NODE]` chooses a primary; `pgquorum resume` has the cluster choose one, now and later"

// electionReason says why the leader would open an election if the cluster were not paused; empty: it would not.
func (v *LeaderView) electionReason() string { return Decide(causeRules, v).Outcome.Why }

// causeRules are the reasons to open an election, in their order.
var causeRules = []Rule[LeaderView, LeaderOutcome]{
	{
		"F320", "5.1.d", "an operator wants an election or a switchover",
		(*LeaderView).operatorRequested,
		func(v *LeaderView) LeaderOutcome {
			o := v.proposeElection("F320", v.Down.Cause, v.primaryName()+": "+v.Down.Why)
			if t := v.Down.Target; v.State.Member(t) != nil && (v.State.InSets(t) || v.Down.Cause == CauseUndo) {
				o.Command.BeginElection.Target = t
			}
			return o
		},
	},
	{
		"F330", "5.1.b", "the primary itself says that its Postgres has ended",
		(*LeaderView).primaryResigned,
		func(v *LeaderView) LeaderOutcome {
			return v.proposeElection("F330", CausePgDown, v.primaryName()+": "+v.Down.Why)
		},
	},
	{
		"F340", "5.1.c, 6", "every voter in reach saw the primary's PID 1 die",
		(*LeaderView).allSawDeath,
		func(v *LeaderView) LeaderOutcome {
			return v.proposeElection("F340", CauseEvidence, "every voter in reach saw "+v.primaryName()+"'s container die")
		},
	},
	{
		"F350", "5.1.a", "a majority of voters granted nothing for a whole lease",
		(*LeaderView).leaseLapsed,
		func(v *LeaderView) LeaderOutcome {
			return v.proposeElection("F350", CauseLeaseLapsed, fmt.Sprintf("no majority has granted %s a lease for %s", v.primaryName(), v.State.Lease()))
		},
	},
	{
		"F360", "5.1.e", "the primary runs and is of no use, although others could serve",
		func(v *LeaderView) bool { return v.Stuck() && v.StuckFor >= StatusFresh },
		func(v *LeaderView) LeaderOutcome {
			if p := v.peer(v.State.Primary()); p != nil && p.hasFreshStatus() && p.Status.StuckWhy != "" {
				return v.proposeElection("F360", CauseNoProgress, v.primaryName()+": "+p.Status.StuckWhy)
			}
			return v.proposeElection("F360", CauseNoProgress, fmt.Sprintf("commits on %s have waited, or reach nobody, for %s", v.primaryName(), StuckDeadline))
		},
	},
	{
		"F370", "5.1.f", "the new primary does not serve in time",
		(*LeaderView).promotionTimedOut,
		func(v *LeaderView) LeaderOutcome {
			return v.proposeElection("F370", CauseTimeout, v.primaryName()+" does not get to serve")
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

// primaryResigned reports whether the primary has said that it ends its epoch.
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

// leaseLapsed reports whether a majority of voters say that they have granted nothing for a whole lease.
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
		age := time.Duration(q.Status.GrantAgeMS)*time.Millisecond + q.StatusAge
		if q.Status.GrantAgeMS < 0 || age >= v.State.Lease() {
			lapsed = append(lapsed, q.Inc)
		}
	}
	return v.State.HasMajority(lapsed)
}

// Stuck reports whether the primary has been of no use for long, although others could serve. For a moment it is true as well when a disk
// that all nodes share answers again, because they do not tell that at the same time.
func (v *LeaderView) Stuck() bool {
	p := v.peer(v.State.Primary())
	says := p != nil && p.hasFreshStatus() && time.Duration(max(p.Status.StuckMS, p.Status.ShutMS))*time.Millisecond >= StuckDeadline
	if says && p.Status.Refuses != "" { // nobody waits, so who has just come back gets time to stream: the others would lack what clients can read (3.6.b)
		return v.othersCouldServe(StuckDeadline)
	}
	return (says || v.CutFor >= StuckDeadline) && v.OthersCould()
}

// CutOff reports whether the leader hears nothing from the primary, and hears from so many others that they do not stream
// from it that its commits cannot reach a quorum. The primary may have its lease all the same, when a link is missing
// between it and the leader only.
func (v *LeaderView) CutOff() bool {
	if p := v.peer(v.State.Primary()); v.State.Phase != PhasePromoted || v.State.Async() || v.State.D.K == 0 || p == nil || p.hasFreshStatus() {
		return false
	}
	reached := 0
	for _, inc := range v.State.D.Set {
		q := v.peer(inc)
		if inc != v.State.Primary() && (q == nil || !q.hasFreshStatus() || q.Status.Streaming) {
			reached++
		}
	}
	return reached < v.State.D.K
}

// promotionTimedOut reports whether the primary has not promoted, or does not serve, within the deadline and the back-off (PROTOCOL 5.1.f). One that
// is heard is at work: where it takes long because of load, another election takes longer. So it does where WAL is being replayed.
func (v *LeaderView) promotionTimedOut() bool {
	p := v.peer(v.State.Primary())
	age, limit := v.EpochAge-v.Replayed, StuckDeadline
	if p == nil || p.Status == nil || p.StatusAge >= PromoteDeadline {
		age, limit = v.EpochAge, PromoteDeadline
	}
	if v.Served || age < max(limit, v.Backoff) {
		return false
	}
	serving := p != nil && p.Status != nil && p.Status.Serving
	return v.State.Phase == PhasePromoting || !serving && v.OthersCould()
}

// OthersCould reports whether a majority of voters and a covering set of data nodes are linked without the primary.
func (v *LeaderView) OthersCould() bool { return v.othersCouldServe(0) }

// othersCouldServe leaves out who has not been linked for so long. A node whose disk hangs, or whose Postgres does, could not serve either.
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

// hasFreshStatus reports whether the last status says something about now.
func (p *PeerView) hasFreshStatus() bool { return p.Status != nil && p.StatusAge <= StatusFresh }

// NextBackoff is how long the n-th attempt in a row that did not get to serve delays the next (PROTOCOL 5.1.f).
func NextBackoff(attempts int) time.Duration {
	if attempts <= 0 {
		return 0
	}
	return min(BackoffFirst<<min(attempts-1, 10), BackoffMax)
}
