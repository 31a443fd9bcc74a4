// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/internal/bytesize"
)

// Disaster recovery: nodes are lost for good, and an operator continues without them. An election may then lose
// acknowledged commits (PROTOCOL 5.9), or one survivor starts a new cluster (PROTOCOL 9.10).
//
// A Tally sums up the reports of an election: known are the nodes whose position, the end of their WAL, counts, best is
// the furthest of those, and lost how much of the old primary's WAL lies beyond it. Reports cover the durability set,
// the primary with its synchronous standbys, if each acknowledged commit must be on a reporter. A quarantined member
// takes no part any more, and a discontinued WAL was reset or has lost its end.

// wouldLose reports whether the next epoch would lack acknowledged commits, or more of them than async mode may lose.
// A new clone outside the durability set may lack any amount.
func (t *Tally) wouldLose() bool {
	return !t.State.Decisive(t.known) || t.tooFarBehind() || !slices.ContainsFunc(t.known, t.State.InSets)
}

// tooFarBehind reports whether the best position lacks more than async mode may lose, or may do so.
func (t *Tally) tooFarBehind() bool {
	if !t.State.Async() || t.best == (Position{}) {
		return false
	}
	lossIsUnknown := !t.State.knowsPrimaryEnd(t.reports) && t.primaryMayReport()
	return t.lost > t.State.MaxLag || lossIsUnknown
}

// knowsPrimaryEnd reports whether the reports show the old primary's end of WAL. It may report that itself. What others
// last heard may be stale, unless they are a majority: then one of them granted its last lease (PROTOCOL 3.5.b).
func (s *State) knowsPrimaryEnd(reports []Report) bool {
	var heard []Incarnation
	for _, r := range reports {
		if r.Inc == s.Primary() && r.Known {
			return true
		}
		if r.Inc != s.Primary() && r.PrimaryEnd != (Position{}) {
			heard = append(heard, r.Inc)
		}
	}
	return s.HasMajority(heard)
}

// primaryMayReport reports whether the old primary has yet to report its position, and still can. It cannot if its
// volume is lost or quarantined, or its WAL is discontinued. A report without a position means nothing: every node
// sends one before it has read its WAL.
func (t *Tally) primaryMayReport() bool {
	p := t.State.Member(t.State.Primary())
	if p == nil || p.Quarantined || slices.Contains(t.known, p.Inc) {
		return false
	}
	status := t.currentStatus(p.Inc)
	if status != nil && status.Holds == HoldsDiscontinued {
		return false
	}
	isBackWithNewVolume := slices.ContainsFunc(t.Peers, func(q PeerView) bool {
		asksToJoin := q.Linked && q.Join != nil
		return asksToJoin && q.Join.Name == p.Name && q.Inc != p.Inc
	})
	return !isBackWithNewVolume
}

// mayForce reports whether --may-lose-commits takes effect. Reachable nodes first get time to report their positions.
func (t *Tally) mayForce() bool {
	if !t.Force || t.State.Level < LevelForced || !t.wouldLose() {
		return false
	}
	return t.PhaseAge >= PrimaryAlone || !t.mayImprove()
}

// Loss describes what forcing the open election would lose. It returns "" if no force is needed, or if it would not
// help.
func (v *LeaderView) Loss() string {
	if !v.electing() {
		return ""
	}
	forced := *v // a copy, in which the operator has consented and all waits are over
	forced.Force, forced.PhaseAge = true, max(v.PhaseAge, PrimaryAlone)
	t := forced.tally()
	if r := t.onlyUpgraded(); r != nil && v.State.HasMajority(t.voters) && !t.upgrading() {
		return t.describeOnlyUpgraded(r) + ". It would continue alone, and the upgrade could not be rolled back"
	}
	// The taker is a node that can win once it has streamed the WAL that it lacks.
	next := cmp.Or(t.winner, t.taker)
	if !t.forced || next == nil || !v.State.HasMajority(t.voters) {
		return ""
	}
	if t.lastResort {
		return fmt.Sprintf("no reachable node has sound data. %s would take over, although its WAL was reset or has lost its end: "+
			"it may lack any commit, and its tables may be damaged", v.State.NameOf(next.Inc))
	}
	text := fmt.Sprintf("%s may hold acknowledged commits that no other node has. %s would take over with what it has, up to %s",
		t.unreportedNames(), v.State.NameOf(next.Inc), t.best.LSN)
	if t.lost > 0 {
		text += fmt.Sprintf(": at least %s of WAL would be lost", bytesize.Format(t.lost))
	}
	return text
}

// slowReportWait is how long a member that is heard may take to fence and report, before an operator is told that
// commits may be lost. A WAL receiver that does not exit is killed after half of it (PROTOCOL 5.2.b).
const slowReportWait = 10 * time.Second

// AwaitsReports reports whether the open election may still end without a loss, because a member is only slow.
func (v *LeaderView) AwaitsReports() bool {
	return v.electing() && v.PhaseAge < slowReportWait && v.tally().mayImprove()
}

// BackupsFirst precedes any advice to accept data loss: a primary archives its WAL even while no standby receives it.
// It is shown even if this node takes no backups, because the lost one may have.
const BackupsFirst = "If you have backups, check them first (pgquorum backups): a restore may bring back more"

// unreportedNames names the members of the durability set whose position is unknown.
func (t *Tally) unreportedNames() string {
	var names []string
	for _, m := range t.State.Members {
		if t.State.InSets(m.Inc) && !slices.Contains(t.known, m.Inc) {
			names = append(names, string(m.Name))
		}
	}
	return strings.Join(names, " and ")
}

// acceptDataLoss begins an epoch without the commits that its reports do not cover. A member that may hold some and did
// not report is quarantined: its volume is their last copy. The winner is the only member of the new durability set.
func (s *State) acceptDataLoss(c Elect) string {
	var text strings.Builder
	text.WriteString("; an operator gives up what only others hold")
	for i := range s.Members {
		m := &s.Members[i]
		if s.InSets(m.Inc) && c.reportOf(m.Inc) == nil {
			m.Quarantined, m.GivenUp = true, c.Epoch
			text.WriteString(": " + string(m.Name) + " stands aside")
		}
	}
	s.putInForce(Durability{Set: []Incarnation{c.Candidate}, Mode: s.D.Mode})
	return text.String()
}

// RecoveryGap is how far the epochs and timelines of a recovered cluster are above those that its survivor knows. The
// others may have continued without it for a while.
const RecoveryGap = 1000

// Recover makes the first state of a new cluster from the last one that a survivor knows of its old cluster. The
// survivor is the only member, and an election is open that it will win with the data that it has.
func (s *State) Recover(survivor Incarnation, id string) *State {
	n := s.Clone()
	n.Former, n.ClusterID = append(slices.Clone(s.Former), s.ClusterID), id
	n.Recovery++
	n.Restart, n.Scheduled = nil, nil // they name entries and members of the old cluster
	me := *s.Member(survivor)
	me.Voter = true
	for _, m := range s.Members {
		if m.Inc != survivor {
			n.Removed = append(n.Removed, m.Inc)
		}
	}
	n.Members = []Member{me}
	if !s.KeepsRollbackData(survivor) {
		n.WayBack = nil
	}
	n.Names = slices.DeleteFunc(n.Names, func(o NameRequest) bool { return o.Name == me.Name }) // it may have been about to leave
	n.Configs = []VoterConfig{{Index: 1, Voters: []Incarnation{survivor}}}
	n.putInForce(Durability{Set: []Incarnation{survivor}, Mode: s.D.Mode})
	n.NeedsCopy = false
	n.HighestTL += RecoveryGap
	n.Phase = PhaseElecting
	n.Election = Election{Epoch: max(s.Epoch().Epoch, s.Election.Epoch) + RecoveryGap, Index: 1, Cause: CauseRecovery}
	detail := fmt.Sprintf("recovery: %s goes on alone; before, this was cluster %s", me.Name, s.ClusterID)
	n.appendHistory(DecisionRecord{Index: 1, Epoch: n.Election.Epoch, What: "begin_election", Rule: "9.10", Detail: detail})
	return n
}

// RecoverSuperseded is Recover for a survivor whose data an upgrade, a restore or a rollback has replaced. That data
// becomes the cluster's again (PROTOCOL 20.14).
func (s *State) RecoverSuperseded(survivor Incarnation, id string, system SystemID, lineage History) *State {
	n := s.Recover(survivor, id)
	n.replaceSystem(system)
	// Earlier epochs would lead the lineage to a root whose Base is gone.
	n.Epochs = n.Epochs[len(n.Epochs)-1:]
	n.Base = slices.Clone(lineage)
	n.WayBack = nil
	return n
}

// PromoteSurvivor ends the election of Recover without a promotion, for a survivor that begins the timeline itself while
// its Postgres is down. at is where that leaves its parent, and seen the highest timeline of which the survivor has a file.
func (s *State) PromoteSurvivor(at Position, seen Timeline) (*State, error) {
	n, survivor := s.Clone(), s.Members[0]
	timeline, err := n.assignTimeline([]Report{{Position: at, HighestTL: seen}})
	if err != nil {
		return nil, err
	}
	n.beginEpoch(EpochRecord{
		Epoch: s.Election.Epoch, Primary: survivor.Inc, Timeline: timeline, Elected: at, Index: 1,
		Switch: at.LSN, Promoted: true, Lossy: s.Level >= LevelForced,
	})
	if s.Level >= LevelTimes {
		n.Epochs[len(n.Epochs)-1].Cause = CauseRecovery
	}
	n.Phase = PhasePromoted
	detail := fmt.Sprintf("%s leads epoch %d from %s on timeline %d (after a clean shutdown)", survivor.Name, s.Election.Epoch, at, timeline)
	n.appendHistory(DecisionRecord{Index: 1, Epoch: s.Election.Epoch, What: "elect", Rule: "9.10", Detail: detail})
	return n, nil
}

// LosslessSince returns the first epoch since which no acknowledged commit was lost. A session from an earlier epoch
// may have seen lost commits.
func (s *State) LosslessSince() Epoch {
	if s.Async() {
		return s.Epoch().Epoch
	}
	for _, e := range slices.Backward(s.Epochs) {
		if e.Lossy {
			return e.Epoch
		}
	}
	return 0
}
