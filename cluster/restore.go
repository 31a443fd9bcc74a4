// SPDX-License-Identifier: Apache-2.0

package cluster

import "fmt"

// The restore of a running cluster (PROTOCOL 25). One node restores a backup beside its data, and gives it a new system
// identifier. From there on it is an upgrade without a change of version: an election begins a root epoch on that data,
// and the old primary keeps the rollback copy.
//
// An epoch is the term of one primary, and a root epoch continues no earlier one's WAL. The node with the rollback copy
// is the keeper, and State.WayBack describes that copy. The restored data is reported in the fields named Upgraded.
// best is the furthest end of WAL that the nodes have reported in the election.

// Op is the command that has replaced the data, and whose --undo and --finish concern this copy.
func (b *UpgradeRollback) Op() Op {
	if b != nil && b.RestoredTo != "" {
		return OpRestore
	}
	return OpUpgrade
}

// UndoCause is the cause of the election that goes back to this copy.
func (b *UpgradeRollback) UndoCause() Cause {
	if b.Op() == OpRestore {
		return CauseUndoRestore
	}
	return CauseUndo
}

// Undoes reports whether an election is to go back to the rollback copy.
func (c Cause) Undoes() bool { return c == CauseUndo || c == CauseUndoRestore }

// electRestored begins an epoch with restored data, which only the candidate has (PROTOCOL 25.4).
func (s *State) electRestored(index uint64, at int64, c Elect) (string, error) {
	best, err := s.checkReports(c)
	if err != nil {
		return "", err
	}
	u := c.Upgrade
	restorer := c.reportOf(c.Candidate)
	hasRestoredData := restorer != nil && restorer.Upgraded != nil && *restorer.Upgraded == u.Upgraded
	switch {
	case c.Candidate != s.Election.Target || !s.IsVoter(c.Candidate) || s.WayBack != nil:
		return "", fmt.Errorf("no restore was ordered on %s", s.NameOf(c.Candidate))
	case !hasRestoredData || u.RestoredTo == "":
		return "", fmt.Errorf("%s does not have the restored data", s.NameOf(c.Candidate))
	case !s.isNewData(u.Upgraded, best):
		return "", fmt.Errorf("these are no new data")
	case !c.reportOf(u.Keeper).standsAt(best):
		return "", fmt.Errorf("%s does not have all of the old data", s.NameOf(u.Keeper))
	}
	if err := s.checkWait(c); err != nil {
		return "", err
	}
	back := s.rollbackFrom(u, best, at)
	back.RestoredTo, back.Folder = u.RestoredTo, s.ArchiveFolder
	e, err := s.beginRootEpoch(index, at, c, u.End, Durability{Set: []Incarnation{c.Candidate}, Mode: s.D.Mode})
	if err != nil {
		return "", err
	}
	e.Lossy = true
	s.replaceSystem(u.System)
	s.Base = nil
	s.WayBack = back
	s.ArchiveFolder = fmt.Sprintf("%08x", uint32(u.System)) // the old data's backups stay as they are, for a rollback
	d := fmt.Sprintf("%s"+textLeads+"%d with the data of %s on timeline %d", s.NameOf(c.Candidate), c.Epoch, u.RestoredTo, e.Timeline)
	s.appendHistory(DecisionRecord{Index: index, Epoch: c.Epoch, What: "elect", Rule: c.Rule, Detail: d})
	return d, nil
}

// restoring reports whether the open election is still about a restore.
func (t *Tally) restoring() bool {
	return t.State.Election.Cause == CauseRestore && t.restore().Why != ""
}

// restore is the next step of the restore in the open election. An empty Why means there is none: the election ends like
// any other, with the old data.
func (t *Tally) restore() LeaderOutcome {
	s := t.State
	if s.WayBack != nil || !t.isResponsive(s.Election.Target) || !t.isResponsive(s.Primary()) {
		return LeaderOutcome{}
	}
	restorer, keeper := t.validReport(s.Election.Target), t.validReport(s.Primary())
	bothReported := restorer != nil && keeper != nil && keeper.Known
	if !bothReported || !s.Decisive(t.known) {
		if t.PhaseAge >= undoWait {
			return LeaderOutcome{}
		}
		return wait("waiting for the nodes with the restored and the old data")
	}
	restorerIsReady := restorer.Upgraded != nil && t.mayWin(restorer) && s.isNewData(*restorer.Upgraded, t.best)
	keeperHasEveryCommit := t.positionCounts(keeper) && keeper.Position == t.best
	if !restorerIsReady || !keeperHasEveryCommit {
		return LeaderOutcome{}
	}
	if t.oldLeaseMayRun() {
		return wait("waiting for the old primary's lease to end")
	}
	o := t.elect("F213", restorer.Inc, fmt.Sprintf("%s has the restored data, and %s keeps the old", s.NameOf(restorer.Inc), s.NameOf(keeper.Inc)))
	o.Command.Elect.Upgrade = &UpgradedData{Upgraded: *restorer.Upgraded, Keeper: keeper.Inc}
	return o
}
