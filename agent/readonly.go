// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

const (
	readOnlyInterval        = 200 * time.Millisecond
	spaceSwitchoverInterval = 10 * time.Minute // between switchovers to a node with more free space
)

// readOnlyState is whether this primary refuses new writes. Each run of Postgres starts by accepting them.
type readOnlyState struct {
	why             string        // why new writes are refused; empty: they are accepted
	refuses         bool          // Postgres has been set to refuse them
	unsure          bool          // it may do either, because the last task failed
	since           time.Duration // when that setting last changed
	lacksStandbys   bool          // commits found too few synchronous standbys
	stuck           time.Duration // since when
	betterNodeSince time.Duration // since when another node has had clearly more free space; zero: none has
}

// commitsStalledFor is how long commits have made no progress. Refusing them does not count as progress.
func (m *Machine) commitsStalledFor() time.Duration {
	if m.readOnly.lacksStandbys {
		return m.now - m.readOnly.stuck
	}
	return max(m.pg.Stuck, m.pg.Mute, m.pg.Hung)
}

// decideReadOnly has Postgres refuse new writes, or accept them again (PROTOCOL 3.6, 12.11).
func (m *Machine) decideReadOnly() {
	w := &m.readOnly
	if !m.isPrimary() || !m.node.serving {
		if *w != (readOnlyState{}) {
			m.cancelBackground(TaskSetReadOnly) // it was for a Postgres that has ended
			*w = readOnlyState{}
		}
		return
	}
	if !m.due("weigh", statusInterval) {
		return
	}
	d := cluster.Decide(cluster.WritesTable(), m.writesView())
	o := d.Outcome
	switch {
	case o.HandTo == 0:
		w.betterNodeSince = 0
	case w.betterNodeSince == 0:
		w.betterNodeSince = m.now
	}
	heard := w.betterNodeSince != 0 && m.now > w.betterNodeSince+cluster.StatusFresh // the others may be on the same disk, and not have reported yet
	if heard && m.tasks.foreground == nil && !m.stop.begun && m.handover.phase == handoverNone && m.dueSince(&m.space.switchedOverAt, spaceSwitchoverInterval) {
		m.logDecision(true, "writes", d.Rule, o.Why)
		m.handover.begin(m, handoverOrder{kind: handoverForSpace, target: o.HandTo})
	}
	switch {
	case o.Refuse && w.why == "":
		m.logDecision(true, "new writes are refused", d.Rule, o.Why)
	case !o.Refuse && w.why != "":
		m.logInfo("new writes are accepted again")
	}
	if o.Lonely && !w.lacksStandbys {
		w.stuck = m.now - m.pg.Stuck
	}
	w.why, w.lacksStandbys = "", o.Lonely
	if o.Refuse {
		w.why = o.Why
	}
	if (o.Refuse != w.refuses || w.unsure || o.End != "") && m.mayStart(TaskSetReadOnly, maxUrgentDelay) && m.due("writes", readOnlyInterval) {
		since := m.now - w.since
		if !w.refuses { // every transaction predates the change; short ones get time to finish
			since = readOnlyInterval
		}
		m.runTask(Task{Kind: TaskSetReadOnly, Limit: 10 * time.Second, Refuse: o.Refuse, End: o.End, Since: since})
	}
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

func (m *Machine) writesView() *cluster.WritesView {
	d, _ := m.st.ListedD()
	v := &cluster.WritesView{
		Name: m.opt.Name, Space: m.space.Space, Room: m.space.pressure, K: d.K, Paused: m.st.Paused,
		Stuck: m.pg.Stuck, Limit: m.opt.CommitLimit, Lonely: m.readOnly.lacksStandbys,
	}
	if d.Mode == cluster.ModeAsync {
		v.K = 0
	}
	for _, p := range m.peers {
		mb := m.st.Member(p.inc)
		if mb == nil || !slices.Contains(d.Set, p.inc) || !m.present(p) {
			continue
		}
		why, _ := m.whyNotTarget(p, mb)
		_, streams := m.walSenderOf(mb)
		v.Others = append(v.Others, cluster.OtherMember{
			Inc: p.inc, Name: mb.Name, Room: p.status.Room, Free: p.status.DiskFree, Streams: streams,
			Fit: why == "" && len(p.status.Differs) <= len(m.image.differences()),
		})
	}
	return v
}
