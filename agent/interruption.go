// SPDX-License-Identifier: Apache-2.0

package agent

// The cluster's history shows the outage of each election. But a primary can also stop serving and go on in the same
// epoch: its container or its Postgres restarts, or its lease lapses for a while. Clients notice that just the same. So
// the primary times these interruptions itself, and afterwards proposes them to raft, one at a time. No decision depends
// on them.

import (
	"cmp"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// interruptionState finds the outages that this primary ends itself, without an election.
type interruptionState struct {
	epoch    cluster.Epoch             // the last one in which this process has admitted clients
	servedAt time.Duration             // when it last served
	cause    cluster.InterruptionCause // why it has not since then; empty: it serves
	unsent   []endedInterruption       // those that raft has not applied yet, oldest first
	// after is the raft index of the last recorded interruption, which unsent[0] is to follow. Raft rejects a proposal
	// that names another one, so repeating it is harmless.
	after uint64
}

// endedInterruption is an interruption that is over.
type endedInterruption struct {
	cause cluster.InterruptionCause
	at    time.Duration // when it ended
	took  time.Duration // zero: unknown
}

const (
	// lapseQuiet is how long a lease must hold before its lapses are recorded: the entries would add to an overload.
	lapseQuiet = time.Minute
	unsentMax  = 32 // further ones are dropped
)

// trackInterruptions notices when this primary stops and resumes serving. It is called after each step.
func (m *Machine) trackInterruptions() {
	if m.st == nil || !m.isPrimary() {
		return
	}
	s := &m.interruptions
	hasServed := s.epoch == m.epoch()
	switch {
	case !hasServed && !m.node.serving:
		return
	case !hasServed:
		m.onFirstService()
	case !m.node.serving:
		s.cause = cluster.PostgresRestarted
	case !m.leaseValid():
		s.cause = cmp.Or(s.cause, cluster.LeaseLapsed)
	default:
		if s.cause != "" {
			m.endInterruption(s.cause, m.now-s.servedAt)
		}
		s.cause = ""
		s.servedAt = m.now
	}
	m.proposeInterruption()
}

// onFirstService is called when this process first serves in an epoch. If an earlier process has served in it, the
// container's restart was an interruption.
func (m *Machine) onFirstService() {
	m.interruptions = interruptionState{epoch: m.epoch(), servedAt: m.now}
	if m.st.Epoch().Served == 0 {
		return
	}
	var took time.Duration // known only if that process shut Postgres down
	if m.opt.StoppedFor > 0 {
		took = m.opt.StoppedFor + m.now - m.opt.Start
	}
	m.endInterruption(cluster.NodeRestarted, took)
}

// endInterruption queues an interruption that ends now, if the cluster's version records them.
func (m *Machine) endInterruption(cause cluster.InterruptionCause, took time.Duration) {
	s := &m.interruptions
	if len(s.unsent) == 0 {
		s.after = m.st.LastInterruption()
	}
	if m.st.Level >= cluster.LevelInterruptions && len(s.unsent) < unsentMax {
		s.unsent = append(s.unsent, endedInterruption{cause, m.now, took})
	}
}

// proposeInterruption repeats the oldest proposal until it is applied: after an outage, raft may have no leader yet.
func (m *Machine) proposeInterruption() {
	s := &m.interruptions
	oldestIsApplied := len(s.unsent) > 0 && s.after != m.st.LastInterruption()
	if oldestIsApplied {
		s.unsent = s.unsent[1:]
		s.after = m.st.LastInterruption()
	}
	if len(s.unsent) == 0 || !m.serves() {
		return
	}
	oldest, newest := s.unsent[0], s.unsent[len(s.unsent)-1]
	lapsedLately := newest.cause == cluster.LeaseLapsed && m.now < newest.at+lapseQuiet
	if lapsedLately {
		return
	}
	m.propose("resumed", cluster.Command{Resumed: &cluster.Resumed{
		After: s.after,
		Epoch: s.epoch,
		Cause: oldest.cause,
		ForMS: (oldest.took + time.Millisecond - 1).Milliseconds(), // rounded up, because zero means unknown
		AgoMS: (m.now - oldest.at).Milliseconds(),
	}})
}
