// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

const (
	rollbackCheckInterval = 5 * time.Second
	rollbackCheckRest     = 200 // times as long as a check took, which depends on the number of files
)

// rollbackCheck is what the keeper knows of a rollback copy that lies beside its data. No server runs there, so nothing
// else would notice its loss (PROTOCOL 20.13).
type rollbackCheck struct {
	passed bool   // the last check did, and it began in this phase or election
	defect string // why the last check failed
	nextAt time.Duration
}

func (c *rollbackCheck) expire() { c.passed, c.nextAt = false, 0 }

func (c *rollbackCheck) record(want *cluster.UpgradeRollback, e Done, began, now time.Duration) {
	*c = rollbackCheck{nextAt: now + max(rollbackCheckInterval, rollbackCheckRest*(now-began))}
	switch found := e.Result.Beside; {
	case e.Err != nil:
		c.defect = e.Err.Error()
	case found.System != want.System || found.End != want.End:
		c.defect = "its WAL does not end where it did, as if a server had run on it"
	default:
		c.passed = true
	}
}

func (c *rollbackCheck) addProblem(l *cluster.Problems, s *cluster.State) {
	if c.defect != "" {
		op := string(s.WayBack.Op())
		l.Add(cluster.ProblemRollbackLost, cluster.SeverityWarning, "the data from before the "+op+" cannot be used: "+c.defect,
			"Put it back, or give it up with `pgquorum "+op+" --finish`")
		l.Advise(cluster.ProblemRollbackLost, "pgquorum "+op+" --finish")
	}
}

// checkRollbackCopy starts the keeper's check when it is due.
func (m *Machine) checkRollbackCopy() {
	c := &m.upgrade.check
	if !m.st.KeepsRollbackData(m.opt.Self) || m.keepsRollbackData() {
		*c = rollbackCheck{}
	} else if m.node.disk != cluster.DiskUnknown && m.now >= c.nextAt && !m.tasks.inBackground(TaskCheckAlternate) {
		m.runTask(Task{Kind: TaskCheckAlternate, Limit: cluster.UpgradeLimit})
	}
}

func (m *Machine) onRollbackCopyChecked(t *runningTask, e Done) {
	c := &m.upgrade.check
	if t.canceled || m.st.WayBack == nil {
		return
	}
	before := c.defect
	c.record(m.st.WayBack, e, t.began, m.now)
	if c.passed {
		m.node.alternate = e.Result.Beside // it may have been put back since the last inspection
	} else if c.defect != before {
		m.log(true, "the rollback copy cannot be used", "", c.defect)
	}
}

// mayRollBack reports whether the rollback copy has been read, and is whole.
func (m *Machine) mayRollBack() bool {
	return m.hasRollbackData() && (m.keepsRollbackData() || m.upgrade.check.passed)
}
