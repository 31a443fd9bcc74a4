// SPDX-License-Identifier: Apache-2.0

package cluster

import "fmt"

// The upgrade of a cluster with one data node (PROTOCOL 20.15). No other node has the old data, so pg_upgrade must not
// use it up: it runs on a copy.
//
// An upgrade is a kind of election, because it too stops the primary and ends with a new epoch, the term of one
// primary. A node that retains the old version's data, so that the upgrade can be undone, is called the keeper. Here
// the primary has both versions when the epoch begins, and is its own keeper.

// UpgradesCopy reports whether an upgrade leaves the primary's data intact, because no other node is sure to have it.
// The durability set does not change during an election, so the raft leader and the primary agree on that.
func (s *State) UpgradesCopy() bool {
	return s.Level >= LevelUpgradeCopy && len(s.D.Set) == 1 && s.Pending == nil
}

// upgradeCopy is the next step of such an upgrade. mine is the old primary's report. An empty outcome gives the upgrade
// up, and the election then ends like any other.
func (t *Tally) upgradeCopy(mine *TimedReport) LeaderOutcome {
	name := t.State.NameOf(mine.Inc)
	// Its WAL position is known, it may become primary, and no node has reported a later position.
	hasOldData := t.positionCounts(mine) && t.mayWin(mine) && mine.Position == t.best
	switch {
	case !hasOldData:
		return LeaderOutcome{}
	case mine.Upgraded == nil:
		return LeaderOutcome{To: mine.Inc, Upgrade: &UpgradeRequest{Election: t.State.Election.Index}, Why: fmt.Sprintf("%s upgrades a copy of its data", name)}
	case t.oldLeaseMayRun():
		return wait("waiting for the old primary's lease to end")
	}
	o := t.elect("F212", mine.Inc, fmt.Sprintf("%s has the data of Postgres %d, and keeps the old", name, mine.Upgraded.Major))
	o.Command.Elect.Upgrade = &UpgradedData{Upgraded: *mine.Upgraded, Keeper: mine.Inc}
	return o
}
