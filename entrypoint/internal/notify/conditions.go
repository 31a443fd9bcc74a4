// SPDX-License-Identifier: Apache-2.0

package notify

import (
	"fmt"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/api"
	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster"
)

// How long a problem must last before it is reported.
const (
	noPrimaryDelay  = 30 * time.Second
	redundancyDelay = 2 * time.Minute
	backupDelay     = 5 * time.Minute
	overdueDelay    = time.Hour // a cluster that was switched off needs time to catch up
	configDelay     = 10 * time.Second
)

// The limits of the Prometheus alerts for backups.
const (
	maxWALAge  = 5 * time.Minute
	maxBaseAge = 36 * time.Hour
)

// condition is the present state of one kind of problem.
type condition struct {
	begins, ends Event
	endText      string
	calm         time.Duration // how long it must be absent before its end is reported

	findings []finding
	blind    bool     // this node cannot tell now
	unknown  []string // the subjects about which it cannot tell
}

// finding is one instance of a problem. Each has its own clock, so that the absences of a rolling restart do not add up.
type finding struct {
	subject string // empty: the cluster as a whole
	delay   time.Duration
	text    string
}

func primaryCondition(m moment) condition {
	c := condition{begins: NoPrimary, ends: PrimaryRestored, calm: 5 * time.Second}
	if p := m.ServingPrimary(); p != 0 {
		c.endText = fmt.Sprintf("%s is the primary and accepts clients.", m.State.NameOf(p))
		return c
	}
	text := "There is no primary."
	if m.State.Paused {
		text += " Automatic failover is paused."
	}
	c.findings = []finding{{delay: noPrimaryDelay, text: text}}
	return c
}

// redundancyCondition applies only to a cluster that has been redundant: one of two nodes never is.
func redundancyCondition(m moment, wasRedundant bool) (c condition, redundant bool) {
	c = condition{
		begins: RedundancyLost, ends: RedundancyRestored, calm: 30 * time.Second, blind: m.ServingPrimary() == 0,
		endText: "The cluster is redundant again: any one node may fail.",
	}
	if c.blind {
		return c, false
	}
	doc := api.Status(m.View)
	if doc.Redundant || !wasRedundant {
		return c, doc.Redundant
	}
	for _, n := range doc.Members {
		member := m.State.MemberNamed(cluster.NodeName(n.Name))
		if member != nil && member.Learner || n.State == status.StateServing || n.State == status.StateStreaming || n.State == status.StateVoting {
			continue
		}
		c.findings = append(c.findings, finding{n.Name, redundancyDelay, fmt.Sprintf("Redundancy is lost: %s is %s.", n.Name, n.State)})
	}
	if c.findings == nil {
		c.findings = []finding{{"", redundancyDelay, "Redundancy is lost: the next node failure may cause an outage."}}
	}
	return c, false
}

func backupCondition(m moment) condition {
	c := condition{begins: BackupFailed, ends: BackupRecovered, calm: backupDelay, blind: m.ServingPrimary() == 0, endText: "Backups work again."}
	if c.blind {
		return c
	}
	p, _ := m.PrimaryStatus()
	switch a := p.Archive; {
	case a == nil && !p.BackupsExpected:
		c.endText = "Backups are turned off."
	case a == nil:
		c.findings = []finding{{"wal", backupDelay, "No backups are taken: the primary lacks `PGQUORUM_BACKUP`."}}
	case a.AgeS >= int64(maxWALAge.Seconds()), a.Trouble != "" && a.AgeS >= 60:
		c.findings = []finding{{"wal", backupDelay, "Backups are failing: WAL is not being archived."}}
	case a.Trouble != "":
		c.findings = []finding{{"base", backupDelay, "Backups are failing."}}
	case a.TrialOverdue:
		c.findings = []finding{{"base", overdueDelay, "The last restore test failed, or is overdue."}}
	case a.Last == nil:
		c.findings = []finding{{"base", maxBaseAge, "There is no base backup."}}
	case m.time.Sub(time.Unix(a.Last.At, 0)) > maxBaseAge:
		c.findings = []finding{{"base", overdueDelay, "The last base backup is more than 36 hours old."}}
	}
	return c
}

func configCondition(m moment) condition {
	c := condition{begins: ConfigHeld, ends: ConfigResolved, calm: configDelay, endText: "No node holds back the cluster's configuration any more."}
	for i := range m.State.Members {
		member := &m.State.Members[i]
		switch s, _ := m.StatusOf(member.Inc); {
		case s == nil || s.Config == nil:
			c.unknown = append(c.unknown, string(member.Name))
		case len(s.Config.Held) > 0:
			text := fmt.Sprintf("%s holds back %s, because a start or a login would fail.", member.Name, settingNames(s.Config.Held))
			c.findings = append(c.findings, finding{string(member.Name), configDelay, text})
		}
	}
	return c
}

// settingNames lists a few names. Users choose them, and a chat server must find no markup or mention in them.
func settingNames(names []string) string {
	const most = 3
	var out []string
	for _, name := range names[:min(most, len(names))] {
		out = append(out, fmt.Sprintf("`%.40s`", strings.Map(func(r rune) rune {
			if r == '_' || r == '.' || '0' <= r && r <= '9' || 'a' <= r && r <= 'z' || 'A' <= r && r <= 'Z' {
				return r
			}
			return '?'
		}, name)))
	}
	if len(names) > most {
		out = append(out, fmt.Sprintf("and %d more", len(names)-most))
	}
	return strings.Join(out, ", ")
}
