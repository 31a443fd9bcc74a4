// SPDX-License-Identifier: Apache-2.0

package agent

// The node with the most WAL must win an election, or commits could be lost. But that node may be ineligible, for example
// by its priority or a full disk, or another may be fitter. The raft leader then orders a catch-up: a candidate, the
// taker, streams the missing WAL from that node, the donor, and reports again (PROTOCOL 5.4.c).
//
// Both nodes stay fenced. The taker attaches as to a primary (attach.go), but under a name that no primary lists as a
// synchronous standby, so it acknowledges no commit.

import (
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// catchUpState is this node's part in a catch-up. It is reset when the election ends.
type catchUpState struct {
	catchUp  *cluster.CatchUp // the raft leader's order to this node as the taker; nil: none, or it is finished
	catching bool             // the upstream file names the donor, or is about to
	donor    bool             // a taker has asked for this node's WAL while Postgres was down, so it has to be started
}

// catchUpTimeout is how long a taker streams from its donor before it reports its position.
const catchUpTimeout = 5 * time.Second

// onCatchUp handles the raft leader's order to fetch the missing WAL from a donor.
func (m *Machine) onCatchUp(c cluster.CatchUp) {
	forOpenElection := m.electing() && c.Election == m.st.Election.Index
	if !forOpenElection || m.fencedEpoch() < m.st.Election.Epoch {
		return
	}
	m.node.catchUp = &c
	u := &m.node.upstream
	u.withdraw() // an earlier donor may have agreed
	u.attachAttempts, u.requestedAt = 0, 0
	m.requestAttach()
}

// catchingUp reports whether this node streams from a donor in the open election.
func (m *Machine) catchingUp() bool { return m.node.catchUp != nil && m.node.catching && m.electing() }

// startCatchUp begins to stream from the donor, once that has agreed.
func (m *Machine) startCatchUp() {
	n := &m.node
	if n.upstream.state != upAgreed {
		m.requestAttach()
		return
	}
	n.end.invalidate() // it moves from now on
	n.upstream.set(m.epoch(), cluster.Boot{}, m.now)
	n.catching = true
	t := Task{
		Kind:    TaskSetUpstream,
		Limit:   5 * time.Second,
		Host:    n.upstream.host,
		Port:    n.upstream.ok.Port,
		App:     n.upstream.ok.App,
		Tight:   m.space.Tight(),
		CatchUp: true,
	}
	// The donor's timeline may begin where this node's WAL ends. The task needs that history to cut off an incomplete
	// record there (PROTOCOL 5.5.i).
	if own := n.end.pos; n.catchUp.End.Timeline > own.Timeline {
		t.Timeline = n.catchUp.End.Timeline
		t.Lineage = cluster.History{{Timeline: own.Timeline, Switch: own.LSN}}
	}
	m.runTask(t)
}

// finishCatchUp ends a catch-up when this node has the donor's last WAL, or its time is up. A new fence ends the stream,
// and reads the position for the next report.
func (m *Machine) finishCatchUp() {
	n := &m.node
	hasBegun := n.catchUp != nil && n.upstream.attached() != 0 && m.electing()
	if !hasBegun || m.tasks.foreground != nil {
		return
	}
	hasAllWAL := m.pg.Position.LSN >= n.catchUp.End.LSN
	timedOut := m.now > n.upstream.since+catchUpTimeout
	if hasAllWAL || timedOut {
		n.catchUp, n.catching = nil, false
		m.runTask(Task{Kind: TaskFence, Limit: 5 * time.Second})
	}
}
