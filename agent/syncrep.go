// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"fmt"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// syncRepState is the primary's state of synchronous replication.
type syncRepState struct {
	settled   *cluster.SettleD // a change of durability that Postgres has carried out, and raft has not committed yet
	cancelled cancelledCommits
}

// settings are those that the primary's Postgres needs in this epoch (PROTOCOL 3.3.b).
func (m *Machine) settings() Settings { return m.settingsIn(m.st, m.node.serving) }

func (m *Machine) settingsIn(st *cluster.State, serving bool) Settings {
	d, _ := st.ListedD()
	s := Settings{K: d.K, Async: d.Mode == cluster.ModeAsync, FastWAL: !serving && st.Phase == cluster.PhasePromoting && !m.space.Tight()}
	if d.K > 0 {
		s.Names, s.Awaited = st.SyncNames(d), m.awaitedSlots(st, d)
	}
	return s
}

// listsAs reports whether commits wait for the same standbys under both settings.
func (s Settings) listsAs(o Settings) bool {
	return s.K == o.K && s.Async == o.Async && slices.Equal(s.Names, o.Names)
}

// cancelSettle ends a TaskSettle that may never finish. Its change may be reverted, or its revert be. And one that waits
// for a client's statement (PROTOCOL 3.3.f) must not hold up a switchover or a stop: the next primary repeats it.
func (m *Machine) cancelSettle() {
	t := m.tasks.foreground
	if !m.tasks.inForeground(TaskSettle) || t.canceled {
		return
	}
	if !t.Settings.listsAs(m.settings()) || (t.FromAsync && (m.handover.active() || m.stop.begun)) {
		t.canceled = true
		m.emit(Cancel{ID: t.ID})
	}
}

// addModeProblem reports a PGQUORUM_DURABILITY that is not in force.
func (m *Machine) addModeProblem(l *cluster.Problems) {
	if m.st == nil || m.opt.Mode == "" || m.opt.Mode == m.st.ModeInForce() {
		return
	}
	remedy := "The mode changes once all voting nodes run with the same value, and their standbys stream"
	if m.tasks.inForeground(TaskSettle) && m.tasks.note != "" {
		remedy = "The change is " + m.tasks.note
	} else if d, _ := m.st.ListedD(); d.Mode == m.opt.Mode {
		remedy = "The change is in progress"
	}
	l.Add("durability_differs", cluster.SeverityWarning, fmt.Sprintf("its PGQUORUM_DURABILITY is %s, but the cluster is in %s mode", m.opt.Mode, m.st.ModeInForce()), remedy)
}

// cancelledCommits are commits whose clients cancelled the wait for synchronous replication. Each was reported as
// committed (PROTOCOL 3.7.a).
type cancelledCommits struct {
	n          int
	by         string        // the client of the last one; empty: unknown
	at         time.Duration // and when
	end        cluster.LSN   // all of them are before this
	replicated bool          // enough standbys have flushed them
}

// cancelledAdviceTime is how long the status mentions them after they have been replicated.
const cancelledAdviceTime = time.Hour

// update takes the result of a poll. need is how many standbys must have a commit.
func (c *cancelledCommits) update(f Facts, need int, now time.Duration) {
	if f.Cancelled > 0 {
		*c = cancelledCommits{n: c.n + f.Cancelled, by: f.CancelledBy, at: now, end: f.Position.LSN}
	}
	have := 0
	for _, s := range f.Senders {
		if (s.Sync == "quorum" || s.Sync == "sync") && s.Flush >= c.end {
			have++
		}
	}
	c.replicated = c.replicated || have >= need
	if c.replicated && now > c.at+cancelledAdviceTime {
		*c = cancelledCommits{}
	}
}

// advice describes them for the status, or returns "" if there are none.
func (c *cancelledCommits) advice(now time.Duration) string {
	if c.n == 0 {
		return ""
	}
	times := fmt.Sprintf("%d times", c.n)
	if c.n == 1 {
		times = "1 time"
	}
	text := fmt.Sprintf("%s a client cancelled its commit while it waited for synchronous replication, and the commit was reported as successful; the last one %s ago",
		times, (now - c.at).Round(time.Second))
	if c.by != "" {
		text += " (" + c.by + ")"
	}
	if c.replicated {
		return text + ". By now other nodes have these commits"
	}
	return text + ". No other node has that commit yet: a failover now would lose it"
}

// onSettled records that Postgres has carried out a change of durability, which is then proposed to raft. The result
// counts only if that change is still the pending one: it may have been reverted while the task ran.
func (m *Machine) onSettled(t *runningTask, r Result) {
	stillPending := t.Epoch == m.epoch() && m.st.Pending != nil && t.Settings.listsAs(m.settings())
	if !stillPending {
		return
	}
	d, _ := m.st.ListedD()
	m.node.settled = &cluster.SettleD{Epoch: t.Epoch, From: m.opt.Self, X: d, Barrier: r.Barrier}
}
