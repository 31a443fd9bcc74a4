// SPDX-License-Identifier: Apache-2.0

package agent

// The replicated state says which standbys a commit must wait for, and for how many of them: the durability. This file
// turns that into settings for the primary's Postgres, and has a change of it carried out (PROTOCOL 3.3):
//
//  1. The raft leader commits the new durability as pending. Elections now have to satisfy both the old and the new.
//  2. A TaskSettle reloads Postgres, and waits until a commit has been acknowledged under the new settings.
//  3. The primary proposes SettleD, and the old durability no longer counts.
//
// It also reports commits that did not wait, because their clients cancelled that.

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

// settings are those that the primary's Postgres needs in this epoch. They include a pending change (PROTOCOL 3.3.b).
func (m *Machine) settings() Settings { return m.settingsIn(m.st, m.node.serving) }

// settingsIn is like settings, for a state that may not be applied yet.
func (m *Machine) settingsIn(st *cluster.State, serving bool) Settings {
	d, _ := st.ListedD()
	// While clients wait for a promotion, FastWAL turns wal_init_zero off to shorten it, unless the disk is nearly
	// full.
	clientsWait := !serving && st.Phase == cluster.PhasePromoting
	s := Settings{K: d.K, Async: d.Mode == cluster.ModeAsync, FastWAL: clientsWait && !m.space.Tight()}
	if d.K > 0 {
		s.Names = st.SyncNames(d)
		// These are the slots of the standbys for which the consumers of logical slots wait.
		s.Awaited = m.awaitedSlots(st, d)
	}
	return s
}

// listsAs reports whether commits wait for the same standbys under both settings.
func (s Settings) listsAs(o Settings) bool {
	return s.K == o.K && s.Async == o.Async && slices.Equal(s.Names, o.Names)
}

// startSettle has Postgres carry out the pending change of durability.
func (m *Machine) startSettle() {
	next := m.settings()
	m.logInfo("the list of synchronous standbys changes, so they reconnect: " +
		"Postgres log messages about terminated connections are expected")
	m.runTask(Task{
		Kind:      TaskSettle,
		Limit:     time.Hour,
		Settings:  next,
		FromZero:  m.st.D.K == 0,
		FromAsync: !next.Async && m.st.Async(), // true as well when a change to async is reverted
	})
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

// cancelSettle ends a TaskSettle that may never finish, and is no longer worth waiting for.
func (m *Machine) cancelSettle() {
	t := m.tasks.foreground
	if !m.tasks.inForeground(TaskSettle) || t.canceled {
		return
	}
	// The raft leader has changed its mind, usually because a standby that the task waits for is gone.
	obsolete := !t.Settings.listsAs(m.settings())
	// A change from async mode waits for clients' statements, however long they run. The next primary repeats it
	// (PROTOCOL 3.3.f).
	delaysShutdown := t.FromAsync && (m.handover.active() || m.stop.begun)
	if obsolete || delaysShutdown {
		m.cancelTask(t)
	}
}

// addModeProblem reports a PGQUORUM_DURABILITY that is not in force.
func (m *Machine) addModeProblem(l *cluster.Problems) {
	if m.st == nil || m.opt.Mode == "" || m.opt.Mode == m.st.ModeInForce() {
		return
	}
	listed, _ := m.st.ListedD()
	remedy := "The mode changes once all voting nodes run with the same value, and their standbys stream"
	switch {
	case m.tasks.inForeground(TaskSettle) && m.tasks.note != "":
		remedy = "The change is " + m.tasks.note
	case listed.Mode == m.opt.Mode:
		remedy = "The change is in progress"
	}
	summary := fmt.Sprintf("its PGQUORUM_DURABILITY is %s, but the cluster is in %s mode", m.opt.Mode, m.st.ModeInForce())
	l.Add("durability_differs", cluster.SeverityWarning, summary, remedy)
}

// cancelledCommits are commits whose clients cancelled the wait for synchronous replication. Postgres reports such a
// commit as successful, although a failover may lose it (PROTOCOL 3.7.a).
type cancelledCommits struct {
	n          int           // how many; zero: none
	by         string        // the client of the last one; empty: unknown
	at         time.Duration // when the last one was noticed
	end        cluster.LSN   // all of them are before this
	replicated bool          // enough standbys have flushed them
}

// cancelledAdviceTime is how long after the last one the status mentions them, or longer until they are replicated.
const cancelledAdviceTime = time.Hour

// update takes the result of a poll. need is how many standbys must have a commit.
func (c *cancelledCommits) update(f Facts, need int, now time.Duration) {
	if f.Cancelled > 0 {
		*c = cancelledCommits{n: c.n + f.Cancelled, by: f.CancelledBy, at: now, end: f.Position.LSN}
	}
	have := 0
	for _, s := range f.Senders {
		isSynchronous := s.Sync == "quorum" || s.Sync == "sync"
		if isSynchronous && s.Flush >= c.end {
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
	text := fmt.Sprintf("%s a client cancelled its commit while it waited for synchronous replication, and the commit "+
		"was reported as successful; the last one %s ago", times, (now - c.at).Round(time.Second))
	if c.by != "" {
		text += " (" + c.by + ")"
	}
	if c.replicated {
		return text + ". By now other nodes have these commits"
	}
	return text + ". No other node has that commit yet: a failover now would lose it"
}
