// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"slices"

	"github.com/pgquorum/pgquorum/cluster"
)

// pauseStep proposes pending pause and resume requests, and answers them once they are in the replicated state. It
// proposes once per raft leader: a duplicate could arrive after the next request, and undo it.
func (m *Machine) pauseStep() {
	m.requests.pauses = slices.DeleteFunc(m.requests.pauses, func(o *pendingRequest) bool {
		pause := o.Op == cluster.OpPause
		switch {
		case m.st.Paused == pause && m.raftLeader != 0: // a node that is partitioned may not know the last request
			msg := "automatic failover is on"
			if pause {
				msg = "automatic failover is off until pgquorum resume"
			}
			m.answer(o.from, o.ID, done(msg))
			return true
		case m.now > o.began+requestTimeout:
			m.answer(o.from, o.ID, unknown(msgUnconfirmed))
			return true
		case m.raftLeader != 0 && o.term != m.term:
			o.term = m.term
			m.emit(Propose{Command: cluster.Command{Pause: &cluster.Pause{Paused: pause}}})
		}
		return false
	})
}
