// SPDX-License-Identifier: Apache-2.0

package agent

// Planned changes get in each other's way: a switchover ends an upgrade's dry run, and a second handover would take the
// place of the first. So each asks first whether another is under way (PROTOCOL 10.9). What cannot wait does not ask: a
// failover, a rollback, an operator's switchover, a stop, and the handovers for a full disk or a forged acknowledgement.

// change is a kind of change that can be under way, or a set of them.
type change uint8

const noChange change = 0

// If several are under way, the first of these counts.
const (
	changeElection     change = 1 << iota
	changeOfPrimary           // a handover on this node, until its operator has the answer
	changeStop                // of this node
	changeUpgrade             // until its election
	changeRestore             // likewise
	changeRestart             // a rolling one, on any node
	changeOfDurability        // of the synchronous standbys
)

// What does not hold a job up. No job waits for itself, and no two wait for each other: a rolling restart waits for an
// upgrade or a restore that has begun, so those go on in spite of it. What an operator has ordered does not wait for a
// change of durability, which may last as long as a clone.
const (
	ignoredBySchedule   = changeOfDurability
	ignoredByRestart    = changeOfDurability | changeRestart
	ignoredByNewUpgrade = changeOfDurability                 // a standby's restart could end its dry run
	ignoredByNewRestore = changeOfDurability | changeRestart // it may be urgent
	ignoredByAttempt    = changeOfDurability | changeRestart | changeUpgrade | changeRestore
	ignoredByRepair     = changeOfPrimary // that is the first step in the repair of a primary
)

var changeNames = map[change]string{
	changeElection:     "an election",
	changeOfPrimary:    "a change of primary",
	changeStop:         "a planned stop",
	changeUpgrade:      "an upgrade",
	changeRestore:      "a restore",
	changeRestart:      "a rolling restart",
	changeOfDurability: "a change of the synchronous standbys",
}

// inProgress words one change as the reason for a refusal or a wait. It returns "" for noChange.
func (c change) inProgress() string {
	if c == noChange {
		return ""
	}
	return changeNames[c] + " is in progress"
}

// changeUnderWay returns a change that is under way and is not among the ignored ones, or noChange.
func (m *Machine) changeUnderWay(ignored change) change {
	primary := m.peers.get(m.st.Primary())
	primaryUpgrades := primary != nil && primary.status != nil && primary.status.Upgrading != ""
	for _, c := range [...]struct {
		change
		isUnderWay bool
	}{
		{changeElection, m.electing()},
		{changeOfPrimary, m.handover.phase != handoverNone},
		{changeStop, m.stop.begun},
		{changeUpgrade, m.upgradeProgress() != "" || primaryUpgrades},
		{changeRestore, m.restoreInProgress()},
		{changeRestart, m.st.Restarting()},
		{changeOfDurability, m.st.Pending != nil},
	} {
		if c.isUnderWay && c.change&ignored == 0 {
			return c.change
		}
	}
	return noChange
}
