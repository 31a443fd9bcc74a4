// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"fmt"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/cluster"
)

// problems are the failures that the status reports.
type problems struct {
	trouble            cluster.Problems // the failures as of the last decision
	taskFailure        string           // the last failed task, until one succeeds
	initFailed         string           // why the first initialisation failed
	exitReason         string           // why Postgres last exited unexpectedly, until it serves or streams again
	oomKilled          bool             // that was the OOM killer
	upgradeError       string           // why the last upgrade on this node failed
	replicationBlocker string           // what keeps other nodes from connecting; an election needs it after Postgres has exited
	noLogin            string           // why pg_hba.conf rejects every client
}

// failures lists why Postgres exited, and why the last task failed.
func (m *Machine) failures() (l cluster.Problems) {
	l.Add(cluster.ProblemPostgresExited, cluster.SeverityError, m.node.exitReason, "")
	l.Add(cluster.ProblemTaskFailed, cluster.SeverityError, m.node.taskFailure, "")
	return l
}

// recordTrouble records what stands in the way of a decision.
func (m *Machine) recordTrouble(o cluster.NodeOutcome) {
	n := &m.node
	// A task that fails after Postgres exited is seldom the cause, unless it is the clone that was to fix that.
	n.trouble = m.failures()
	if n.notCloned {
		slices.Reverse(n.trouble)
	}
	if o.Trouble {
		n.trouble = slices.Insert(n.trouble, 0, o.Problem)
	}
}

// listProblems lists all that is wrong with this node. It allocates nothing on a healthy one.
func (m *Machine) listProblems() (l cluster.Problems) {
	n, stuck := &m.node, m.pg.unresponsiveReason()
	if m.st != nil && m.isPrimary() && m.suspended() {
		l.Add("postgres_suspended", cluster.SeverityCritical, "postgres is suspended until a majority renews the lease", "")
		stuck = ""
	}
	if m.tablespaces.Unfit {
		l.Add("tablespace_unusable", cluster.SeverityError, m.tablespaces.Trouble, "")
	}
	m.addForgeryProblem(&l)
	n.continuity.addProblem(&l, n.end.quality)
	l = append(l, n.trouble...)
	m.addDamageProblems(&l)
	l.Add("volume_ephemeral", cluster.SeverityError, m.opt.Trouble, "")
	l.Add("postgres_unresponsive", cluster.SeverityCritical, stuck, "")
	if !m.tablespaces.Unfit {
		l.Add("tablespace_at_risk", cluster.SeverityError, m.tablespaces.Trouble, "")
	}
	l.Add("logins_rejected", cluster.SeverityCritical, n.noLogin, "")
	if n.replicationBlocker != n.noLogin {
		l.Add("unfit_for_primary", cluster.SeverityError, n.replicationBlocker, "")
	}
	l = append(l, n.found...)
	m.ports.addProblem(&l, m.opt.Port, &n.closedPrimary)
	for _, p := range m.entrance { // after their possible causes
		if n.serving || p.Severity != cluster.SeverityCritical { // a former primary no longer knows whether clients fail
			l = append(l, p)
		}
	}
	m.speed.addProblem(&l, &n.slowPrimary)
	m.addBackupProblems(&l)
	m.addModeProblem(&l)
	if n.serving && n.imageChecked {
		m.image.addStaleProblem(&l)
	}
	m.upgrade.check.addProblem(&l, m.st)
	l.Add("rotation_unfinished", cluster.SeverityWarning, m.rotation, "")
	l.Add(cluster.ProblemFileAccess, cluster.SeverityError, m.fileTrouble, fileAccessRemedy)
	if m.droppedLogLines > 0 {
		l.Add("log_stalled", cluster.SeverityWarning, fmt.Sprintf("its container's log is not being read, and has lost %d lines", m.droppedLogLines),
			"check Docker's logging driver, and the server or disk that it writes to")
	}
	return l
}

// troubleText is for Status.Trouble, of which readers hide only a quote of Postgres. Any other detail stays out.
func troubleText(p cluster.Problem) string {
	if public, _ := cluster.CutQuote(p.String()); public != p.Summary {
		p = p.Public()
	}
	return p.String()
}

// A status goes to every peer ten times a second, and an error may be of any length.
const (
	maxProblems    = 16
	longTextBytes  = 2000 // of a summary or detail,
	longTextsBytes = 4000 // until they add up to this;
	shortTextBytes = 200  // and afterwards
)

// bounded shortens the texts of a list in place, so that a long problem displaces no other.
func bounded(l cluster.Problems) cluster.Problems {
	l = l[:min(len(l), maxProblems)]
	left := longTextsBytes
	for i := range l {
		for _, text := range [...]*string{&l[i].Summary, &l[i].Detail} {
			if most := max(min(left, longTextBytes), shortTextBytes); len(*text) > most {
				*text = strings.ToValidUTF8((*text)[:most], "") + "..."
			}
			left -= len(*text)
		}
	}
	return l
}
