// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"fmt"
	"slices"
)

// pg_upgrade uses up the old primary's data. If the nodes with the old data are then lost, its upgraded data is the only
// copy, and has every commit (PROTOCOL 20.10).

// onlyUpgraded returns the old primary's report, if it has upgraded data and no reporter can win with the old data.
func (t *Tally) onlyUpgraded() *TimedReport {
	s := t.State
	if s.Level < LevelUpgradeAlone || s.Election.Cause != CauseUpgrade {
		return nil
	}
	mine := t.validReport(s.Election.Target)
	if mine == nil || mine.Upgraded == nil {
		return nil
	}
	othersMayYetReport := t.PhaseAge < PrimaryAlone && len(s.Voters()) > 1
	oldDataCouldWin := slices.ContainsFunc(t.Reports, func(r TimedReport) bool { return t.hasPosition(&r) && r.Eligible })
	if othersMayYetReport || oldDataCouldWin {
		return nil
	}
	return mine
}

func (t *Tally) describeOnlyUpgraded(r *TimedReport) string {
	return fmt.Sprintf("%s has every commit, upgraded to Postgres %d, and no node that reports can serve the old data", t.State.NameOf(r.Inc), r.Upgraded.Major)
}

// electOnlyUpgraded needs an operator's consent, because commits are then on one disk. A single voter has that already:
// it is what `pgquorum recover` leaves.
func (t *Tally) electOnlyUpgraded() LeaderOutcome {
	r := t.onlyUpgraded()
	switch {
	case !t.Force && len(t.State.Voters()) > 1:
		return wait(t.describeOnlyUpgraded(r) + ": start the others, or see pgquorum failover")
	case t.oldLeaseMayRun():
		return wait("waiting for the old primary's lease to end")
	}
	o := t.elect("F216", r.Inc, fmt.Sprintf("an operator continues with the upgraded data of %s alone", t.State.NameOf(r.Inc)))
	o.Command.Elect.Upgrade, o.Command.Elect.Forced = &UpgradedData{Upgraded: *r.Upgraded}, true
	return o
}
