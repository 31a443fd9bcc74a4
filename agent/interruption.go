// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"cmp"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// interruptionState finds the outages that this primary ends itself, without an election.
type interruptionState struct {
	epoch    cluster.Epoch             // in which this process has admitted clients
	servedAt time.Duration             // when it last served
	cause    cluster.InterruptionCause // why it has not since then; empty: it serves
	unsent   []endedInterruption       // oldest first
	after    uint64                    // the guard of the first of them
}

type endedInterruption struct {
	cause    cluster.InterruptionCause
	at, took time.Duration // took is zero if unknown
}

const (
	// lapseQuiet is how long a lease must hold before its lapses are recorded: the entries would add to an overload.
	lapseQuiet = time.Minute
	unsentMax  = 32
)

// trackInterruptions follows each step.
func (m *Machine) trackInterruptions() {
	s := &m.interruptions
	if m.st == nil || !m.isPrimary() || (s.epoch != m.epoch() && !m.node.serving) {
		return
	}
	switch {
	case s.epoch != m.epoch():
		*s = interruptionState{epoch: m.epoch(), servedAt: m.now}
		if m.st.Epoch().Served != 0 { // by an earlier process
			var took time.Duration
			if m.opt.StoppedFor > 0 {
				took = m.opt.StoppedFor + m.now - m.opt.Start
			}
			m.endInterruption(cluster.NodeRestarted, took)
		}
	case !m.node.serving:
		s.cause = cluster.PostgresRestarted
	case !m.leaseValid():
		s.cause = cmp.Or(s.cause, cluster.LeaseLapsed)
	default:
		if s.cause != "" {
			m.endInterruption(s.cause, m.now-s.servedAt)
		}
		s.cause, s.servedAt = "", m.now
	}
	m.proposeInterruption()
}

func (m *Machine) endInterruption(cause cluster.InterruptionCause, took time.Duration) {
	s := &m.interruptions
	if len(s.unsent) == 0 {
		s.after = m.st.LastInterruption()
	}
	if m.st.Level >= cluster.LevelInterruptions && len(s.unsent) < unsentMax {
		s.unsent = append(s.unsent, endedInterruption{cause, m.now, took})
	}
}

// proposeInterruption repeats the proposal until it is applied: after an outage, raft may have no leader yet.
func (m *Machine) proposeInterruption() {
	s := &m.interruptions
	if len(s.unsent) > 0 && s.after != m.st.LastInterruption() {
		s.unsent, s.after = s.unsent[1:], m.st.LastInterruption()
	}
	if len(s.unsent) == 0 || !m.serves() {
		return
	}
	if last := s.unsent[len(s.unsent)-1]; last.cause != cluster.LeaseLapsed || m.now >= last.at+lapseQuiet {
		i := s.unsent[0]
		m.propose("resumed", cluster.Command{Resumed: &cluster.Resumed{
			After: s.after, Epoch: s.epoch, Cause: i.cause, ForMS: (i.took + time.Millisecond - 1).Milliseconds(), AgoMS: (m.now - i.at).Milliseconds(),
		}})
	}
}
