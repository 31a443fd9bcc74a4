// SPDX-License-Identifier: Apache-2.0

package agent

// Postgres remembers the highest position that was ever acknowledged. Any role with REPLICATION can connect under a
// standby's name, and acknowledge a position far in the future. All later commits then return at once, without being on
// a standby, until the server stops.
//
// So the primary probes now and then: it commits a record, and looks whether the standbys really have it. If they do not,
// it switches over, which stops that server (PROTOCOL 3.8).

import (
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

const (
	probeInterval            = 10 * time.Second
	forgerySwitchoverBackoff = 30 * time.Second
	forgeryProblem           = "commits do not wait for standbys: a role with REPLICATION has forged an acknowledgement"
	forgeryRemedy            = "take REPLICATION from the roles that you do not trust"
)

// commitProbes belongs to one run of a primary's Postgres.
type commitProbes struct {
	probedAt      time.Duration // when the last probe began, or the wait for the first; zero: not yet
	probedThrough cluster.LSN   // the end of WAL when the last probe began
	forged        bool          // a probe has found that commits do not wait; it stays set until Postgres exits
	leftAt        time.Duration // when the last switchover for that began; zero: none has
}

// probeCommits checks that commits wait while WAL is written, and replaces a Postgres whose commits do not.
func (m *Machine) probeCommits() {
	p := &m.node.commitProbes
	busy := m.tasks.foreground != nil || m.stop.begun || m.handover.active()
	if busy || !m.serves() {
		return
	}
	if p.forged {
		m.leaveForgedServer()
		return
	}
	if p.probedAt == 0 { // the first seconds are for clients
		p.probedAt = m.now
	}
	walHasGrown := m.pg.Position.LSN != p.probedThrough
	due := walHasGrown && m.now >= p.probedAt+probeInterval
	if !due || !m.commitsComplete() || m.tasks.inBackground(TaskProbeCommits) {
		return
	}
	p.probedAt = m.now
	p.probedThrough = m.pg.Position.LSN
	m.runTask(Task{Kind: TaskProbeCommits, Limit: probeInterval, Settings: m.settings()})
}

// leaveForgedServer switches over, if a standby can take over and failover is not paused.
func (m *Machine) leaveForgedServer() {
	target, _ := m.chooseTarget("")
	if target == 0 || m.st.Paused {
		return
	}
	if m.tryRepeatSince(&m.node.commitProbes.leftAt, forgerySwitchoverBackoff) {
		m.handover.begin(m, handoverOrder{kind: handoverForForgery, target: target})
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
	// K is the number of standbys for which a commit waits, and Pending a change of them that is under way.
	commitsWait := !m.st.Async() && m.st.Pending == nil && m.st.D.K > 0 // otherwise there is nothing certain to probe
	acceptsWrites := m.readOnly.why == ""
	return commitsWait && acceptsWrites && standbys >= m.st.D.K
}

// onCommitsProbed records a forgery. The finding does not count if the number of standbys that a commit needs has
// changed since the probe began, or is changing.
func (m *Machine) onCommitsProbed(t *runningTask, e Done) {
	if !e.Result.Forged {
		return
	}
	stillServes := t.Epoch == m.epoch() && m.serves()
	sameDurability := m.st.Pending == nil && t.Settings.K == m.st.D.K
	if stillServes && sameDurability {
		m.node.commitProbes.forged = true
		m.log(true, "synchronous replication is not in force", "", forgeryProblem+". A switchover ends that: "+forgeryRemedy)
	}
}

// addForgeryProblem adds a problem that lasts as long as the switchover cannot take place.
func (m *Machine) addForgeryProblem(l *cluster.Problems) {
	if m.node.commitProbes.forged {
		l.Add("acknowledgement_forged", cluster.SeverityCritical, forgeryProblem,
			"First "+forgeryRemedy+", then run pgquorum switchover")
	}
}
