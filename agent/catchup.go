// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// catchUpState is this node's part in a catch-up: during an election, a candidate fetches WAL that only an ineligible
// node has (PROTOCOL 5.4.c).
type catchUpState struct {
	catchUp  *cluster.CatchUp // this node is to fetch the missing WAL from a donor
	catching bool             // the upstream file names the donor
	donor    bool             // another node has asked for our WAL
}

// catchUpTimeout is how long a taker streams from its donor before it reports its position.
const catchUpTimeout = 5 * time.Second

// onCatchUp handles the raft leader's instruction to fetch the missing WAL from a donor (PROTOCOL 5.4.c).
func (m *Machine) onCatchUp(c cluster.CatchUp) {
	if m.electing() && c.Election == m.st.Election.Index && m.fencedEpoch() >= m.st.Election.Epoch {
		m.node.catchUp = &c
		m.node.upstream.withdraw()
		m.node.upstream.attachAttempts, m.node.upstream.requestedAt = 0, 0
		m.requestAttach()
	}
}

// catchingUp reports whether this node streams from a donor in the open election.
func (m *Machine) catchingUp() bool { return m.node.catchUp != nil && m.node.catching && m.electing() }

// startCatchUp begins to stream from the donor. Both nodes are fenced, and no primary lists the name that is used, so
// nothing is acknowledged by it (PROTOCOL 5.4.c).
func (m *Machine) startCatchUp() {
	n := &m.node
	ok := n.upstream.ok
	if n.upstream.state != upAgreed {
		m.requestAttach()
		return
	}
	n.end.invalidate()
	n.upstream.set(m.epoch(), cluster.Boot{}, m.now)
	n.catching = true
	t := Task{Kind: TaskSetUpstream, Limit: 5 * time.Second, Host: n.upstream.host, Port: ok.Port, App: ok.App, Tight: m.space.Tight(), CatchUp: true}
	if own := n.end.pos; n.catchUp.End.Timeline > own.Timeline { // the donor's timeline may begin where this node's WAL ends (5.5.i)
		t.Timeline, t.Lineage = n.catchUp.End.Timeline, cluster.History{{Timeline: own.Timeline, Switch: own.LSN}}
	}
	m.runTask(t)
}

// finishCatchUp ends a catch-up when this node has the donor's last WAL, or after some time. The fence reads the new
// position.
func (m *Machine) finishCatchUp() {
	n := &m.node
	if n.catchUp == nil || n.upstream.attached() == 0 || !m.electing() || m.tasks.inForeground(TaskSetUpstream) || m.tasks.foreground != nil {
		return
	}
	if m.pg.Position.LSN >= n.catchUp.End.LSN || m.now > n.upstream.since+catchUpTimeout {
		n.catchUp, n.catching = nil, false
		m.runTask(Task{Kind: TaskFence, Limit: 5 * time.Second})
	}
}
