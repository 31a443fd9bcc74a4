// SPDX-License-Identifier: Apache-2.0

package agent

// Each node reports what is wrong with it in its status, as a list of problems with a code, a severity and a remedy.
// Every job knows its own, and this file collects them. Their order matters: the first serious one becomes the node's
// TROUBLE in `pgquorum status`, so a cause has to come before its effects.

import (
	"fmt"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/cluster"
)

// problems are failures that outlast a run of Postgres. An empty string means that there is none.
type problems struct {
	trouble      cluster.Problems // that of the node table, exitReason and taskFailure, as of the last decision
	taskFailure  string           // the last failed task, until one succeeds
	initFailed   string           // why the first initialisation failed
	exitReason   string           // why Postgres last exited unexpectedly, until it serves or streams again
	oomKilled    bool             // with exitReason: that was the OOM killer
	upgradeError string           // why the last upgrade on this node failed
	noLogin      string           // why pg_hba.conf rejects every client

	// replicationBlocker is what would keep other nodes from following this one. An election needs to know that even
	// after Postgres has exited.
	replicationBlocker string
}

// failures lists why Postgres exited, and why the last task failed.
func (m *Machine) failures() (l cluster.Problems) {
	l.Add(cluster.ProblemPostgresExited, cluster.SeverityError, m.node.exitReason, "")
	l.Add(cluster.ProblemTaskFailed, cluster.SeverityError, m.node.taskFailure, "")
	return l
}

// recordTrouble records the failures, and before them the problem for which the node table needs an operator, if any.
func (m *Machine) recordTrouble(o cluster.NodeOutcome) {
	n := &m.node
	n.trouble = m.failures()
	// A task that fails after Postgres exited is seldom the cause, unless it is the clone that was to fix that.
	if n.notCloned {
		slices.Reverse(n.trouble)
	}
	if o.Trouble {
		n.trouble = slices.Insert(n.trouble, 0, o.Problem)
	}
}

// listProblems lists all that is wrong with this node. Add ignores a problem whose text is empty, so nothing is
// allocated on a healthy one.
func (m *Machine) listProblems() (l cluster.Problems) {
	n := &m.node
	unresponsive := m.pg.unresponsiveReason()

	// What keeps Postgres from running, or its data from being used.
	switch suspended := m.st != nil && m.isPrimary() && m.suspended(); {
	case suspended && m.pg.Hung >= unresponsiveAfter:
		// A node whose disk hangs cannot apply the election that replaces it, nor end Postgres. It stays suspended, and
		// unpolled, until the disk responds.
		unresponsive = diskHangs(m.pg.Hung + m.now - m.node.suspendedAt)
	case suspended:
		l.Add("postgres_suspended", cluster.SeverityCritical,
			"postgres is suspended until a majority renews the lease", "")
		unresponsive = "" // that is only the effect
	}
	if m.tablespaces.Unfit {
		l.Add("tablespace_unusable", cluster.SeverityError, m.tablespaces.Defect, "")
	}
	m.addForgeryProblem(&l)
	n.continuity.addProblem(&l, n.end.quality)
	l = append(l, n.trouble...)
	m.addDamageProblems(&l)
	l.Add("volume_ephemeral", cluster.SeverityError, m.opt.Ephemeral, "")

	// What is wrong with a Postgres that runs.
	l.Add("postgres_unresponsive", cluster.SeverityCritical, unresponsive, "")
	if !m.tablespaces.Unfit {
		l.Add("tablespace_at_risk", cluster.SeverityError, m.tablespaces.Defect, "")
	}
	l.Add("logins_rejected", cluster.SeverityCritical, n.noLogin, "")
	if n.replicationBlocker != n.noLogin { // or it would be listed twice
		l.Add("unfit_for_primary", cluster.SeverityError, n.replicationBlocker, "")
	}
	l = append(l, n.found...) // by the last round of maintenance
	m.ports.addProblem(&l)
	// That the gateways' clients do not get in comes after its possible causes. A former primary no longer knows
	// whether they fail, so it leaves out the critical problems.
	for _, p := range m.entrance {
		if n.serving || p.Severity != cluster.SeverityCritical {
			l = append(l, p)
		}
	}

	// The other jobs.
	m.speed.addProblem(&l)
	m.backups.addProblems(&l)
	m.addModeProblem(&l)
	if n.serving {
		m.image.stale.addProblems(&l)
	}
	m.upgrade.check.addProblem(&l, m.st)
	l.Add("rotation_unfinished", cluster.SeverityWarning, m.rotation, "")
	l.Add(cluster.ProblemFileAccess, cluster.SeverityError, m.fileTrouble, fileAccessRemedy)
	if m.droppedLogLines > 0 {
		l.Add("log_stalled", cluster.SeverityWarning,
			fmt.Sprintf("its container's log is not being read, and has lost %d lines", m.droppedLogLines),
			"check Docker's logging driver, and the server or disk that it writes to")
	}
	return l
}

// A status goes to every peer ten times a second, and an error may be of any length.
const (
	maxProblems    = 16
	longTextBytes  = 2000 // the limit of a summary or detail at first
	longTextsBytes = 4000 // what they may add up to
	shortTextBytes = 200  // the limit of each once that is used up
)

// bounded shortens the texts of a list in place, so that a long problem displaces no other.
func bounded(l cluster.Problems) cluster.Problems {
	l = l[:min(len(l), maxProblems)]
	budget := longTextsBytes
	for i := range l {
		for _, text := range [...]*string{&l[i].Summary, &l[i].Detail} {
			limit := max(min(budget, longTextBytes), shortTextBytes)
			if len(*text) > limit {
				*text = strings.ToValidUTF8((*text)[:limit], "") + "..." // the cut may split a character
			}
			budget -= len(*text)
		}
	}
	return l
}
