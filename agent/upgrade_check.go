// SPDX-License-Identifier: Apache-2.0

package agent

// After an upgrade or a restore, one node, the keeper, has the old data for a rollback. Once it runs on the new data,
// that copy lies beside it, and no server would notice if it were deleted or changed. A rollback would then stop the
// cluster for nothing. So the keeper reads the copy regularly, and again in each election before it offers it
// (PROTOCOL 20.13).

import (
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// The pause between two checks is the longer of these.
const (
	rollbackCheckInterval = 5 * time.Second
	rollbackCheckRest     = 200 // times as long as a check took, which depends on the number of files
)

// rollbackCheck is what the keeper knows of a rollback copy that lies beside its data.
type rollbackCheck struct {
	passed bool          // the last check did, and it began in this phase or election
	defect string        // why the last check failed; empty: it did not
	nextAt time.Duration // when the next one is due
}

// expire demands a new check at once, when a phase or an election begins.
func (c *rollbackCheck) expire() { c.passed, c.nextAt = false, 0 }

// record compares what a check has found with what the replicated state says the copy is.
func (c *rollbackCheck) record(want *cluster.UpgradeRollback, e Done, began, now time.Duration) {
	pause := max(rollbackCheckInterval, rollbackCheckRest*(now-began))
	*c = rollbackCheck{nextAt: now + pause}
	// Beside is what the task has read of the copy: its system identifier, and the end of its WAL.
	found := e.Result.Beside
	switch {
	case e.Err != nil:
		c.defect = e.Err.Error()
	case found.System != want.System || found.End != want.End:
		c.defect = "its WAL does not end where it did, as if a server had run on it"
	default:
		c.passed = true
	}
}

func (c *rollbackCheck) addProblem(l *cluster.Problems, s *cluster.State) {
	if c.defect == "" {
		return
	}
	op := string(s.WayBack.Op())
	command := "pgquorum " + op + " --finish"
	l.Add(cluster.ProblemRollbackLost, cluster.SeverityWarning,
		"the data from before the "+op+" cannot be used: "+c.defect,
		"Put it back, or give it up with `"+command+"`")
	l.Advise(cluster.ProblemRollbackLost, command)
}

// checkRollbackCopy starts the keeper's check when it is due.
func (m *Machine) checkRollbackCopy() {
	c := &m.upgrade.check
	isKeeper := m.st.KeepsRollbackData(m.opt.Self)
	copyIsInPlace := m.keepsRollbackData() // it is still the node's data directory, which is inspected anyway
	if !isKeeper || copyIsInPlace {
		*c = rollbackCheck{}
		return
	}
	wasInspected := m.node.disk != cluster.DiskUnknown
	if wasInspected && m.now >= c.nextAt && !m.tasks.inBackground(TaskCheckAlternate) {
		m.runTask(Task{Kind: TaskCheckAlternate, Limit: cluster.UpgradeLimit})
	}
}

// onRollbackCopyChecked records the result, and logs a new defect.
func (m *Machine) onRollbackCopyChecked(t *runningTask, e Done) {
	if t.canceled || m.st.WayBack == nil { // it began in an earlier phase, or the copy has been given up
		return
	}
	c := &m.upgrade.check
	knownDefect := c.defect
	c.record(m.st.WayBack, e, t.began, m.now)
	switch {
	case c.passed:
		m.node.alternate = e.Result.Beside // it may have been put back since the last inspection
	case c.defect != knownDefect:
		m.log(true, "the rollback copy cannot be used", "", c.defect)
	}
}

// mayRollBack reports whether this node has the rollback copy, and has read it and found it whole.
func (m *Machine) mayRollBack() bool {
	return m.hasRollbackData() && (m.keepsRollbackData() || m.upgrade.check.passed)
}
