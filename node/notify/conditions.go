// SPDX-License-Identifier: Apache-2.0

package notify

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster"
)

// Four kinds of problem have webhook events of their own: no primary, lost redundancy, failing backups, and a
// configuration that a node holds back. The functions in this file read each from a moment, a node's view of the
// cluster at one time, and describe it as a condition. They keep no state. Their caller times the findings, and records
// what it has reported in the cluster's ledger.

// How long a problem must last before it is reported.
const (
	noPrimaryDelay  = 30 * time.Second
	redundancyDelay = 2 * time.Minute
	lostNodeDelay   = 15 * time.Second // of silence, without a stop that was announced; a container that has crashed is back by then
	backupDelay     = 5 * time.Minute
	overdueDelay    = time.Hour // a cluster that was switched off needs time to catch up
	firstBaseDelay  = 36 * time.Hour
	criticalDelay   = 10 * time.Second
	errorDelay      = time.Minute // a node retries a failed step by itself
	configDelay     = 10 * time.Second
)

// condition is the present state of one kind of problem.
type condition struct {
	begins, ends Event
	code         cluster.ProblemCode // only with the event Problem
	severity     cluster.Severity
	endText      string
	calm         time.Duration // how long it must be absent before its end is reported

	findings []finding
	blind    bool     // this node cannot tell now
	unknown  []string // the subjects about which it cannot tell
}

// key identifies a condition in the ledger.
func (c condition) key() Event {
	if c.code != "" {
		return problemKey + Event(c.code)
	}
	return c.begins
}

// finding is one instance of a problem. Each has its own clock, so that the absences of a rolling restart do not add up.
type finding struct {
	subject string // empty: the cluster as a whole
	delay   time.Duration
	text    string
}

func primaryCondition(m moment) condition {
	c := condition{begins: NoPrimary, ends: PrimaryRestored, calm: 5 * time.Second}
	if !m.has(cluster.ProblemNoPrimary) {
		c.endText = m.withMachine(m.doc.Primary) + " is the primary and accepts clients."
		return c
	}
	text := "There is no primary."
	if m.has(cluster.ProblemPaused) {
		text += " Automatic failover is paused."
	}
	c.findings = []finding{{delay: noPrimaryDelay, text: text}}
	return c
}

// redundancyCondition applies only to a cluster that has been redundant: one of two nodes never is.
func redundancyCondition(m moment, wasRedundant bool) condition {
	c := condition{
		begins: RedundancyLost, ends: RedundancyRestored, calm: 30 * time.Second, blind: m.ServingPrimary() == 0,
		endText: "The cluster is redundant again: any one node may fail.",
	}
	if !wasRedundant || !m.has(cluster.ProblemNotRedundant) {
		return c
	}
	for _, n := range m.doc.Members {
		member := m.State.MemberNamed(cluster.NodeName(n.Name))
		if (member != nil && member.Learner) || n.State == status.StateServing || n.State == status.StateStreaming || n.State == status.StateVoting {
			continue
		}
		f := finding{n.Name, redundancyDelay, fmt.Sprintf("Redundancy is lost: %s is %s.", n.WithMachine(), n.State)}
		if !n.Stopped && time.Duration(n.UnreachableS)*time.Second >= lostNodeDelay {
			f.delay = 0 // its clock has also counted the time of a planned restart
		}
		c.findings = append(c.findings, f)
	}
	if c.findings == nil {
		c.findings = []finding{{"", redundancyDelay, "Redundancy is lost: the next node failure may cause an outage."}}
	}
	return c
}

func backupCondition(m moment) condition {
	c := condition{begins: BackupFailed, ends: BackupRecovered, calm: backupDelay, blind: m.ServingPrimary() == 0, endText: "Backups work again."}
	if c.blind {
		return c
	}
	if p, _ := m.PrimaryStatus(); p.Archive == nil {
		c.endText = "Backups are turned off."
	}
	for _, p := range m.doc.Problems {
		if f, own := backupFindings[p.Code]; m.stopsBackups(p) && (own || p.Serious()) {
			c.findings = append(c.findings, finding{string(p.Code), cmp.Or(f.delay, backupDelay), cmp.Or(f.text, "Backups are failing: `"+plain(string(p.Code))+"`.")})
		}
	}
	return c
}

// stopsBackups reports whether a problem belongs to the event BackupFailed.
func (m moment) stopsBackups(p cluster.Problem) bool {
	return p.Code.OfBackups() && p.Code != cluster.ProblemBackupWindow && p.Node == m.State.NameOf(m.State.Primary())
}

var backupFindings = map[cluster.ProblemCode]finding{
	cluster.ProblemBackupUnset:    {text: "No backups are taken: the primary lacks `PGQUORUM_BACKUP`."},
	cluster.ProblemBackupBehind:   {text: "Backups are failing: WAL is not being archived."},
	cluster.ProblemBackupFailing:  {text: "Backups are failing."},
	cluster.ProblemBackupUntested: {delay: overdueDelay, text: "The last restore test failed, or is overdue."},
	cluster.ProblemBackupNone:     {delay: firstBaseDelay, text: "There is no base backup."},
	cluster.ProblemBackupOld:      {delay: overdueDelay, text: "The last base backup is more than 36 hours old, and the next is overdue."},
}

func configCondition(m moment) condition {
	c := condition{begins: ConfigHeld, ends: ConfigResolved, calm: configDelay, endText: "No node holds back the cluster's configuration any more."}
	for _, n := range m.doc.Members {
		if n.Config == nil {
			c.unknown = append(c.unknown, n.Name)
		} else if len(m.doc.Problems.On(cluster.NodeName(n.Name)).With(cluster.ProblemConfigHeld)) > 0 {
			text := fmt.Sprintf("%s holds back %s, because a start or a login would fail.", n.WithMachine(), settingNames(n.Config.Held))
			c.findings = append(c.findings, finding{n.Name, configDelay, text})
		}
	}
	return c
}

// settingNames lists a few names.
func settingNames(names []string) string {
	const most = 3
	var out []string
	for _, name := range names[:min(most, len(names))] {
		out = append(out, fmt.Sprintf("`%.40s`", plain(name)))
	}
	if len(names) > most {
		out = append(out, fmt.Sprintf("and %d more", len(names)-most))
	}
	return strings.Join(out, ", ")
}

// plain leaves no markup or mention for a chat server in a text, whose names users have chosen.
func plain(text string) string {
	return strings.Map(func(r rune) rune {
		if strings.ContainsRune("_.,;='()/- ", r) || ('0' <= r && r <= '9') || ('a' <= r && r <= 'z') || ('A' <= r && r <= 'Z') {
			return r
		}
		return '?'
	}, text)
}
