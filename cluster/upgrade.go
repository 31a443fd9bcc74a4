// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// Major version upgrades (PROTOCOL 20). An upgrade runs inside an election: no node serves, and every node is fenced
// and has reported its position. The old primary runs pg_upgrade, and a second node receives the result. Only then does
// Elect begin an epoch with it. Any earlier failure ends in an ordinary election among nodes that have all data of the
// old version. upgrade_copy.go has the variant for one data node.
//
// A third data node, the "keeper", keeps its old data after the upgrade, so that an operator can roll it back. The new
// data has another system identifier, and its WAL continues no earlier epoch's: it begins a "root" epoch.
//
// The methods of State apply the result on every node. Those of Tally are the raft leader's steps toward it.
//
// State.WayBack describes what the keeper has. A position is the end of a node's WAL, and best the furthest that was
// reported. The durability set is the primary with its synchronous standbys. PhaseAge is for how long the election has
// been open.

// Upgraded is a data directory created by pg_upgrade, or by a restore. It stays beside the old one until an epoch begins with it.
type Upgraded struct {
	System SystemID `json:"system,string"`
	Major  int      `json:"major"`
	End    Position `json:"end"`

	RestoredTo string `json:"restored_to,omitempty"` // the recovery target; empty: it is no restore
}

// UpgradedData is the upgraded data with which an epoch begins. Every node that has reported it has it.
type UpgradedData struct {
	Upgraded
	Keeper Incarnation `json:"keeper,omitempty"` // keeps the old data; zero: nobody does
}

// UpgradeRollback is the data kept to roll back the last upgrade or restore, until its --finish.
type UpgradeRollback struct {
	Keeper  Incarnation `json:"keeper"`
	System  SystemID    `json:"system,string"`
	End     Position    `json:"end"`
	Lineage History     `json:"lineage"`      // of End's timeline
	Major   int         `json:"major"`        // of the new data
	Next    SystemID    `json:"next,string"`  // of the new data
	At      int64       `json:"at,omitempty"` // as in Command

	RestoredTo string `json:"restored_to,omitempty"` // of the new data
	Folder     string `json:"folder,omitempty"`      // State.ArchiveFolder before a restore
}

// UpgradeRequest is the raft leader's request to a fenced node: upgrade its data, or receive another node's upgraded
// data.
type UpgradeRequest struct {
	Election uint64      `json:"election"`
	From     Incarnation `json:"from,omitempty"` // zero: the node's own data
}

const (
	// UpgradeReports is how long an upgrade waits for the reports of the other nodes.
	UpgradeReports = 5 * time.Second
	// UpgradeSilence is how long a node that takes part in an upgrade may send no status.
	UpgradeSilence = 5 * time.Second
	// UpgradeLimit is how long a step of an upgrade may take. With few tables it takes seconds.
	UpgradeLimit = 10 * time.Minute
	// undoWait is how long an election waits for the node that keeps the old data.
	undoWait = 10 * time.Second

	replacedMax = 16
)

// Outdated reports whether a data directory is from before an upgrade of this cluster, or from one that was undone.
func (s *State) Outdated(d DiskKind, system SystemID) bool {
	return s.OtherSystem(d, system) && slices.Contains(s.Replaced, system)
}

// KeepsRollbackData reports whether a node keeps the data for a rollback of the last upgrade.
func (s *State) KeepsRollbackData(inc Incarnation) bool {
	return s.WayBack != nil && s.WayBack.Keeper == inc
}

// FreeTimeline returns a timeline that no epoch has or will get. Upgraded data begins on it.
func (s *State) FreeTimeline(seen Timeline) Timeline { return s.nextTimeline(max(s.HighestTL, seen)) }

// reportOf is the report of a node; nil: there is none.
func (c *Elect) reportOf(inc Incarnation) *Report {
	i := slices.IndexFunc(c.Reports, func(r Report) bool { return r.Inc == inc })
	if i < 0 {
		return nil
	}
	return &c.Reports[i]
}

// electUpgraded begins an epoch with upgraded data. Two nodes have it, and every other node that may have acknowledged
// commits has all of the old data, unless an operator forces it (PROTOCOL 20.10). The only data node has both (20.15).
func (s *State) electUpgraded(index uint64, at int64, c Elect) (string, error) {
	best, err := s.checkReports(c)
	if err != nil {
		return "", err
	}
	u := c.Upgrade
	alone := c.Forced && s.Level >= LevelUpgradeAlone
	// The only data node upgrades a copy, and so keeps the old data itself.
	ownKeeper := s.UpgradesCopy() && u.Keeper == c.Candidate
	set := s.holdersOfUpgraded(c, best, alone)

	wasOrdered := s.Election.Cause == CauseUpgrade && c.Candidate == s.Election.Target
	mayUpgrade := c.Candidate == s.Primary() || alone
	enoughCopies := len(set) >= 2 || alone || ownKeeper
	// A node that has received the upgraded data shares its files with it, and so cannot keep the old.
	keeperSharesFiles := slices.Contains(set, u.Keeper) && !ownKeeper
	keeperIsFit := c.reportOf(u.Keeper).standsAt(best) && !keeperSharesFiles
	switch {
	case !wasOrdered || !mayUpgrade:
		return "", fmt.Errorf("no upgrade was ordered on %s", s.NameOf(c.Candidate))
	case !enoughCopies || !slices.Contains(set, c.Candidate):
		return "", fmt.Errorf("fewer than two nodes have the upgraded data")
	case !s.isNewData(u.Upgraded, best):
		return "", fmt.Errorf("these are no new data")
	case u.Keeper != 0 && !keeperIsFit:
		return "", fmt.Errorf("%s does not have all of the old data", s.NameOf(u.Keeper))
	}
	if err := s.checkWait(c); err != nil {
		return "", err
	}
	var back *UpgradeRollback
	if u.Keeper != 0 {
		back = s.rollbackFrom(u, best, at)
	}
	e, err := s.beginRootEpoch(index, at, c, u.End, Durability{Set: set, K: QuorumK(len(set)), Mode: s.D.Mode})
	if err != nil {
		return "", err
	}
	s.replaceSystem(u.System)
	s.Base, s.WayBack = nil, back
	d := fmt.Sprintf("%s"+textLeads+"%d with the data of Postgres %d on timeline %d", s.NameOf(c.Candidate), c.Epoch, u.Major, e.Timeline)
	s.appendHistory(DecisionRecord{Index: index, Epoch: c.Epoch, What: "elect", Rule: c.Rule, Detail: d})
	return d, nil
}

// holdersOfUpgraded returns the durability set of the new epoch, sorted: the members of the old one that report the
// upgraded data, made from all of the old. If the candidate goes on alone, only it counts, whatever its old position.
func (s *State) holdersOfUpgraded(c Elect, best Position, alone bool) []Incarnation {
	set := []Incarnation{}
	for _, r := range c.Reports {
		hasUpgraded := r.Upgraded != nil && *r.Upgraded == c.Upgrade.Upgraded
		counts := r.Position == best
		if alone {
			counts = r.Inc == c.Candidate
		}
		if hasUpgraded && counts && s.InSets(r.Inc) {
			set = append(set, r.Inc)
		}
	}
	slices.Sort(set)
	return set
}

// isNewData reports whether no node can mistake u for the present data, which ends at end, or for earlier data.
func (s *State) isNewData(u Upgraded, end Position) bool {
	systemIsNew := u.System != 0 && u.System != s.System && !slices.Contains(s.Replaced, u.System)
	return systemIsNew && u.End.Timeline > end.Timeline
}

// rollbackFrom describes the present data, which ends at end, as the way back from u.
func (s *State) rollbackFrom(u *UpgradedData, end Position, at int64) *UpgradeRollback {
	return &UpgradeRollback{
		Keeper: u.Keeper, System: s.System, End: end, Major: u.Major, Next: u.System, At: at,
		Lineage: s.lineageAt(s.epochOfTimeline(end.Timeline, len(s.Epochs))),
	}
}

// electRollback begins an epoch with the data from before the last upgrade. Everything written since is lost.
func (s *State) electRollback(index uint64, at int64, c Elect) (string, error) {
	// The present data is given up, so the reports need not contain its commits. They must still be a majority.
	forced := c
	forced.Forced = true
	if _, err := s.checkReports(forced); err != nil {
		return "", err
	}
	b, r := s.WayBack, c.reportOf(c.Candidate)
	switch {
	case b == nil || c.Candidate != b.Keeper:
		return "", fmt.Errorf("%s keeps no data from before an upgrade", s.NameOf(c.Candidate))
	case r == nil || !r.Back || !s.IsVoter(r.Inc):
		return "", fmt.Errorf("%s does not have the old data", s.NameOf(c.Candidate))
	}
	if err := s.checkWait(c); err != nil {
		return "", err
	}
	e, err := s.beginRootEpoch(index, at, c, b.End, Durability{Set: []Incarnation{c.Candidate}, Mode: s.D.Mode})
	if err != nil {
		return "", err
	}
	e.Lossy = true
	s.replaceSystem(b.System)
	s.Base, s.WayBack = b.Lineage, nil
	if b.Op() == OpRestore {
		s.ArchiveFolder = b.Folder
	}
	d := fmt.Sprintf("%s"+textLeads+"%d with the data from before the %s, from %s on timeline %d", s.NameOf(c.Candidate), c.Epoch, b.Op(), b.End, e.Timeline)
	s.appendHistory(DecisionRecord{Index: index, Epoch: c.Epoch, What: "elect", Rule: c.Rule, Detail: d})
	return d, nil
}

// beginRootEpoch begins an epoch on data of another system identifier. Its WAL ends at end, and the nodes of d have it.
func (s *State) beginRootEpoch(index uint64, at int64, c Elect, end Position, d Durability) (*EpochRecord, error) {
	next, err := s.assignTimeline(append(slices.Clone(c.Reports), Report{HighestTL: end.Timeline}))
	if err != nil {
		return nil, err
	}
	r := EpochRecord{Epoch: c.Epoch, Primary: c.Candidate, Timeline: next, Elected: end, Index: index, Root: true}
	if at != 0 {
		r.Cause, r.Down = s.Election.Cause, s.Election.Down
	}
	s.beginEpoch(r)
	s.putInForce(d)
	s.NeedsCopy = false
	return &s.Epochs[len(s.Epochs)-1], nil
}

// replaceSystem switches the cluster to another system identifier. Nodes that have the current one will be cloned.
func (s *State) replaceSystem(system SystemID) {
	s.Replaced = append(slices.DeleteFunc(slices.Clone(s.Replaced), func(o SystemID) bool { return o == system }), s.System)
	if n := len(s.Replaced) - replacedMax; n > 0 {
		s.Replaced = slices.Delete(s.Replaced, 0, n)
	}
	s.System = system
}

// applyFinishUpgrade releases the data that is kept for a rollback.
func (s *State) applyFinishUpgrade(index uint64, c FinishUpgrade) (string, error) {
	if s.WayBack == nil || s.WayBack.Next != c.System {
		return "", fmt.Errorf("no data are kept from before that upgrade")
	}
	op := s.WayBack.Op()
	d := fmt.Sprintf("%s need not keep the data from before the %s any more", s.NameOf(s.WayBack.Keeper), op)
	s.WayBack = nil
	s.appendHistory(DecisionRecord{Index: index, Epoch: s.Epoch().Epoch, What: string(op) + " finished", Detail: d})
	return d, nil
}

// validReport returns a node's report if it is valid, else nil.
func (t *Tally) validReport(inc Incarnation) *TimedReport {
	i := slices.IndexFunc(t.Reports, func(r TimedReport) bool { return r.Inc == inc && t.isValid(&r) })
	if i < 0 {
		return nil
	}
	return &t.Reports[i]
}

// isResponsive reports whether a node is available for an upgrade request.
func (t *Tally) isResponsive(inc Incarnation) bool {
	p := t.peer(inc)
	if p == nil || !p.Linked {
		return false
	}
	tooEarlyToTell := t.PhaseAge < UpgradeSilence
	answersAndStays := p.Status != nil && p.StatusAge < UpgradeSilence && !p.Status.Leaving
	return tooEarlyToTell || answersAndStays
}

// survivesUpgrade reports whether a node is still responsive in the election of an upgrade. If a lost node won, another
// election would follow and could not end, because the old primary no longer knows its position by then (PROTOCOL
// 20.5).
func (t *Tally) survivesUpgrade(inc Incarnation) bool {
	return (t.State.Election.Cause == CauseUpgrade || t.State.Election.Cause == CauseRestore) && t.isResponsive(inc)
}

// declinedUpgrade reports whether a node has ended the upgrade with its data intact. The old primary should then win,
// because it alone has all logical slots (PROTOCOL 20.12).
func (t *Tally) declinedUpgrade(inc Incarnation) bool {
	r := t.validReport(inc)
	hasDeclined := r != nil && r.NotUpgraded != ""
	return hasDeclined && r.Known && r.Eligible
}

// upgrading reports whether the open election is still about an upgrade.
func (t *Tally) upgrading() bool {
	return t.State.Election.Cause == CauseUpgrade && t.upgrade().Why != ""
}

// upgrade is the next step of the upgrade in the open election. An empty Why means there is none: the election ends
// like any other.
func (t *Tally) upgrade() LeaderOutcome {
	upgrader := t.State.Election.Target // the old primary
	mine := t.validReport(upgrader)
	if mine == nil && t.PhaseAge < UpgradeReports && t.linked(upgrader) {
		return wait(fmt.Sprintf("waiting for the report of %s, which is to upgrade the data", t.State.NameOf(upgrader)))
	}
	if mine == nil || mine.NotUpgraded != "" || !t.isResponsive(upgrader) {
		return LeaderOutcome{}
	}
	if t.State.UpgradesCopy() {
		return t.upgradeCopy(mine)
	}

	// pg_upgrade uses up the old primary's data, so all of that must first be safe on every other node.
	var standbys []*TimedReport
	for _, inc := range t.State.D.Set {
		if inc == upgrader {
			continue
		}
		r := t.validReport(inc)
		hasAllData := r != nil && r.standsAt(mine.Position)
		switch {
		case hasAllData && r.NotUpgraded == "":
			standbys = append(standbys, r)
		case t.PhaseAge < UpgradeReports && mine.Upgraded == nil:
			return wait(fmt.Sprintf("waiting until %s has all data, before it is upgraded", t.State.NameOf(inc)))
		default:
			return LeaderOutcome{}
		}
	}
	isSilent := func(r *TimedReport) bool { return !t.isResponsive(r.Inc) }
	if len(standbys) == 0 || slices.ContainsFunc(standbys, isSilent) {
		return LeaderOutcome{}
	}
	return t.upgradeBeside(mine, standbys)
}

// upgradeBeside is the next step once the standbys have all of the old data. The first of them receives the upgraded
// data, and the last, if it is another one, is the keeper. mine is the old primary's report.
func (t *Tally) upgradeBeside(mine *TimedReport, standbys []*TimedReport) LeaderOutcome {
	// The order must not change during the election: a keeper that was told to receive the upgrade would share its
	// files with the new data.
	slices.SortFunc(standbys, func(a, b *TimedReport) int {
		return cmp.Or(trueFirst(a.Upgraded != nil, b.Upgraded != nil), cmp.Compare(b.Priority, a.Priority), cmp.Compare(a.Inc, b.Inc))
	})
	receiver := standbys[0]
	name := t.State.NameOf(mine.Inc)
	switch {
	case mine.Upgraded == nil:
		return LeaderOutcome{
			To: mine.Inc, Upgrade: &UpgradeRequest{Election: t.State.Election.Index},
			Why: fmt.Sprintf("%s upgrades the data", name),
		}
	case receiver.Upgraded == nil || *receiver.Upgraded != *mine.Upgraded:
		return LeaderOutcome{
			To: receiver.Inc, Upgrade: &UpgradeRequest{Election: t.State.Election.Index, From: mine.Inc},
			Why: fmt.Sprintf("%s receives the upgraded data of %s", t.State.NameOf(receiver.Inc), name),
		}
	case t.oldLeaseMayRun():
		return wait("waiting for the old primary's lease to end")
	}
	u := UpgradedData{Upgraded: *mine.Upgraded}
	if len(standbys) > 1 {
		u.Keeper = standbys[len(standbys)-1].Inc
		if !t.peer(u.Keeper).hasFreshStatus() { // the two others are about to discard the old data
			return wait(fmt.Sprintf("waiting to hear from %s, which is to keep the old data", t.State.NameOf(u.Keeper)))
		}
	}
	o := t.elect("F212", mine.Inc, fmt.Sprintf("%s and %s have the data of Postgres %d", name, t.State.NameOf(receiver.Inc), u.Major))
	o.Command.Elect.Upgrade = &u
	return o
}

// undoing reports whether the open election is to roll back an upgrade. The wait for the keeper is bounded.
func (t *Tally) undoing() bool {
	ordered := t.State.Election.Cause.Undoes() || t.Undo
	if !ordered || t.State.WayBack == nil {
		return false
	}
	p := t.peer(t.State.WayBack.Keeper)
	lost := p != nil && p.hasFreshStatus() && len(p.Status.Problems.With(ProblemRollbackLost)) > 0
	return t.mayUndo() || (t.PhaseAge < undoWait && !lost)
}

// mayUndo reports whether the keeper has checked its old data in this election, and offers it.
func (t *Tally) mayUndo() bool {
	r := t.validReport(t.State.WayBack.Keeper)
	return r != nil && r.Back
}

func (t *Tally) undo() LeaderOutcome {
	keeper := t.State.NameOf(t.State.WayBack.Keeper)
	switch {
	case !t.mayUndo():
		return wait(fmt.Sprintf("waiting for %s, which has the data from before the %s", keeper, t.State.WayBack.Op()))
	case t.oldLeaseMayRun():
		return wait(fmt.Sprintf("waiting %d ms for the old primary's lease to end", t.leaseLeft.Milliseconds()))
	}
	o := t.elect("F214", t.State.WayBack.Keeper, fmt.Sprintf("an operator goes back to the data of %s, from before the %s", keeper, t.State.WayBack.Op()))
	o.Command.Elect.Back = true
	return o
}
