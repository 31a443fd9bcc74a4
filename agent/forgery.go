// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// Postgres remembers the highest position that was ever acknowledged. One message under a standby's name can thus let all
// later commits return at once, until the server stops (PROTOCOL 3.8).

const (
	probeInterval            = 10 * time.Second
	forgerySwitchoverBackoff = 30 * time.Second
	forgeryProblem           = "commits do not wait for standbys: a role with REPLICATION has forged an acknowledgement"
	forgeryRemedy            = "take REPLICATION from the roles that you do not trust"
)

// commitProbes belongs to one run of a primary's Postgres.
type commitProbes struct {
	probedAt      time.Duration
	probedThrough cluster.LSN // the end of WAL when the last probe began
	forged        bool
	leftAt        time.Duration // when the last switchover for that began
}

// probeCommits checks that commits wait while WAL is written, and replaces a Postgres whose commits do not.
func (m *Machine) probeCommits() {
	p := &m.node.commitProbes
	if !m.serves() || m.tasks.foreground != nil || m.stop.begun || m.handover.active() {
		return
	}
	if p.forged {
		if target, _ := m.chooseTarget(""); target != 0 && !m.st.Paused && m.dueSince(&p.leftAt, forgerySwitchoverBackoff) {
			m.handover.begin(m, handoverOrder{kind: handoverForForgery, target: target})
		}
		return
	}
	if p.probedAt == 0 { // the first seconds are for clients
		p.probedAt = m.now
	}
	if m.now >= p.probedAt+probeInterval && m.pg.Position.LSN != p.probedThrough && m.commitsComplete() && !m.tasks.inBackground(TaskProbeCommits) {
		p.probedAt, p.probedThrough = m.now, m.pg.Position.LSN
		m.runTask(Task{Kind: TaskProbeCommits, Limit: probeInterval, Settings: m.settings()})
	}
}

// commitsComplete reports whether a synchronous commit would be acknowledged now. A probe must not be the one that hangs.
func (m *Machine) commitsComplete() bool {
	standbys := 0
	for _, s := range m.pg.Senders {
		if s.State == "streaming" && (s.Sync == "quorum" || s.Sync == "sync") {
			standbys++
		}
	}
	return !m.st.Async() && m.st.Pending == nil && m.st.D.K > 0 && standbys >= m.st.D.K && m.readOnly.why == ""
}

func (m *Machine) onCommitsProbed(t *runningTask, e Done) {
	if e.Result.Forged && t.Epoch == m.epoch() && m.serves() && m.st.Pending == nil && t.Settings.K == m.st.D.K {
		m.node.commitProbes.forged = true
		m.log(true, "synchronous replication is not in force", "", forgeryProblem+". A switchover ends that: "+forgeryRemedy)
	}
}

// addForgeryProblem adds a problem that lasts as long as the switchover cannot take place.
func (m *Machine) addForgeryProblem(l *cluster.Problems) {
	if m.node.commitProbes.forged {
		l.Add("acknowledgement_forged", cluster.SeverityCritical, forgeryProblem, "First "+forgeryRemedy+", then run pgquorum switchover")
	}
}
