// SPDX-License-Identifier: Apache-2.0

package agent

// There are two cases in which a primary does better to refuse new writes. A full disk would crash it, or the standbys
// that its commits need (PROTOCOL 12.11). And with PGQUORUM_COMMIT_TIMEOUT, clients prefer an error to a commit that
// waits for missing standbys without end (PROTOCOL 3.6).
//
// The writes table of package cluster decides. This file asks it, and carries out its answer: a TaskSetReadOnly sets
// default_transaction_read_only and terminates sessions, and a switchover moves the primary to a node with more space.

import (
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

const (
	readOnlyInterval        = 200 * time.Millisecond // between two TaskSetReadOnly
	spaceSwitchoverInterval = 10 * time.Minute       // between switchovers to a node with more free space
)

// readOnlyState is whether this primary refuses new writes. Each run of Postgres starts by accepting them.
type readOnlyState struct {
	// What the table has decided.
	why             string        // why new writes are to be refused; empty: they are to be accepted
	lacksStandbys   bool          // the reason is that commits found too few synchronous standbys
	stuck           time.Duration // with lacksStandbys: when commits last made progress
	betterNodeSince time.Duration // since when another node has had clearly more free space; zero: none has

	// What is in force in Postgres.
	refuses bool          // it refuses new writes
	unsure  bool          // it may do either, because the last task failed
	since   time.Duration // when refuses last changed
}

// commitsStalledFor is how long commits have made no progress. Refusing them does not count as progress, although none
// waits any more (PROTOCOL 3.6.c).
func (m *Machine) commitsStalledFor() time.Duration {
	if m.readOnly.lacksStandbys {
		return m.now - m.readOnly.stuck
	}
	// These are the times for which commits have been stuck, Postgres has not answered, and its disk has hung.
	return max(m.pg.Stuck, m.pg.Mute, m.pg.Hung)
}

// decideReadOnly has Postgres refuse new writes, or accept them again.
func (m *Machine) decideReadOnly() {
	if !m.isPrimary() || !m.node.serving {
		if m.readOnly != (readOnlyState{}) {
			m.cancelBackground(TaskSetReadOnly) // it was for a Postgres that has ended
			m.readOnly = readOnlyState{}
		}
		return
	}
	if m.opt.InPlace || !m.tryRepeat("weigh", statusInterval) {
		return
	}
	d := cluster.Decide(cluster.WritesTable(), m.writesView())
	m.switchOverForSpace(d.Rule, d.Outcome)
	m.recordWritesDecision(d.Rule, d.Outcome)
	m.enforceWritesDecision(d.Outcome)
}

// switchOverForSpace hands over to the node with more free space that the table names. It first waits until every node
// has had time to report: they may all be on the same disk, and the other's figure only be older.
func (m *Machine) switchOverForSpace(rule cluster.RuleID, o cluster.WritesOutcome) {
	isBetterFor := m.timeCondition(&m.readOnly.betterNodeSince, o.HandTo != 0)
	busy := m.tasks.foreground != nil || m.stop.begun || m.handover.phase != handoverNone
	if isBetterFor <= cluster.StatusFresh || busy {
		return
	}
	if m.tryRepeatSince(&m.space.switchedOverAt, spaceSwitchoverInterval) {
		m.logDecision(true, "writes", rule, o.Why)
		m.handover.begin(m, handoverOrder{kind: handoverForSpace, target: o.HandTo})
	}
}

// recordWritesDecision keeps the decision for the status and the next one, and logs when it changes.
func (m *Machine) recordWritesDecision(rule cluster.RuleID, o cluster.WritesOutcome) {
	w := &m.readOnly
	switch {
	case o.Refuse && w.why == "":
		m.logDecision(true, "new writes are refused", rule, o.Why)
	case !o.Refuse && w.why != "":
		m.logInfo("new writes are accepted again")
	}
	// Lonely means that commits find too few synchronous standbys.
	if o.Lonely && !w.lacksStandbys {
		w.stuck = m.now - m.pg.Stuck
	}
	w.lacksStandbys = o.Lonely
	w.why = ""
	if o.Refuse {
		w.why = o.Why
	}
}

// enforceWritesDecision starts a task if Postgres may not do what was decided, or sessions are to be terminated.
func (m *Machine) enforceWritesDecision(o cluster.WritesOutcome) {
	w := &m.readOnly
	needed := o.Refuse != w.refuses || w.unsure || o.End != cluster.SessionsNone
	if !needed || !m.mayStart(TaskSetReadOnly, maxUrgentDelay) {
		return
	}
	if !m.tryRepeat("writes", readOnlyInterval) {
		return
	}
	refusedFor := m.now - w.since
	if !w.refuses { // every transaction predates the change; short ones get time to finish
		refusedFor = readOnlyInterval
	}
	m.runTask(Task{Kind: TaskSetReadOnly, Limit: 10 * time.Second, Refuse: o.Refuse, End: o.End, Since: refusedFor})
}

// recordResult records the new setting, unless the task was for an earlier run of Postgres.
func (w *readOnlyState) recordResult(t *runningTask, e Done, now time.Duration) {
	if t.canceled {
		return
	}
	w.unsure = e.Err != nil
	if !w.unsure && t.Refuse != w.refuses {
		w.refuses, w.since = t.Refuse, now
	}
}

// writesView is the input of the writes table. cluster.WritesView explains each field.
func (m *Machine) writesView() *cluster.WritesView {
	d, _ := m.st.ListedD()
	v := &cluster.WritesView{
		Name:   m.opt.Name,
		Space:  m.space.Space,
		Room:   m.space.pressure,
		K:      d.K,
		Paused: m.st.Paused,
		Stuck:  m.pg.Stuck,
		Limit:  m.opt.CommitLimit,
		Lonely: m.readOnly.lacksStandbys,
	}
	if d.Mode == cluster.ModeAsync { // commits wait for nobody
		v.K = 0
	}
	for _, p := range m.peers {
		mb := m.st.Member(p.inc)
		if mb == nil || !slices.Contains(d.Set, p.inc) || !m.present(p) {
			continue
		}
		whyNot, _ := m.whyNotTarget(p, mb)
		imageIsNoWorse := len(p.status.Differs) <= len(m.image.differences())
		_, streams := m.walSenderOf(mb)
		v.Others = append(v.Others, cluster.OtherMember{
			Inc: p.inc, Name: mb.Name, Room: p.status.Room, Free: p.status.DiskFree, Streams: streams,
			Fit: whyNot == "" && imageIsNoWorse,
		})
	}
	return v
}
