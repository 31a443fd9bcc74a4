// SPDX-License-Identifier: Apache-2.0

package agent

// A primary that has just been promoted or restarted may have transactions that no other node has: commits that still
// waited for a standby when the last server ended. If clients saw them, the next failover could take them back. So the
// primary keeps its gate closed until enough standbys have flushed all that recovery has replayed (PROTOCOL 5.7).
//
// Postgres' own view of its standbys is no proof of that, because their acknowledgements name no timeline. Each standby
// therefore watches its own WAL receiver, and sends the position in a Flushed message. This file has both sides. The
// node table then decides on the admission, and TaskAdmit opens the gate.

import (
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// How long admission waits after the death of a container was seen. The election may not have waited for that
// primary's lease, and its last processes may still be answering queries (PROTOCOL 5.7.d).
const (
	defaultMargin = 20 * time.Millisecond
	largeMargin   = 150 * time.Millisecond // if only its PID 1 held the link, and not its watchdog too
)

// admissionState is what decides when a new primary lets clients in. It is reset with each epoch.
type admissionState struct {
	// On the primary.
	admissionLSN cluster.LSN    // the end of WAL after recovery, which standbys must flush; zero: not read-write yet
	flushed      []standbyFlush // the last report of each standby
	serving      bool           // clients are admitted; it stays set while the lease has lapsed: see serves

	// On a standby.
	sentFlush cluster.Position // the flush position last sent to the primary; zero: none
}

// recordFlush records how far a standby has flushed.
func (a *admissionState) recordFlush(inc cluster.Incarnation, pos cluster.Position) {
	for i := range a.flushed {
		if a.flushed[i].inc == inc {
			a.flushed[i].pos = pos
			return
		}
	}
	a.flushed = append(a.flushed, standbyFlush{inc, pos})
}

// standbyFlush is how far another node has flushed the epoch's timeline.
type standbyFlush struct {
	inc cluster.Incarnation
	pos cluster.Position
}

// serves reports whether this node is the primary for its clients, under a valid lease.
func (m *Machine) serves() bool { return m.isPrimary() && m.node.serving && m.leaseValid() }

// flushQuorum reports whether as many synchronous standbys as a commit needs have flushed, on this epoch's timeline, all
// that recovery has replayed (PROTOCOL 5.7.c). Async mode does not wait for them.
func (m *Machine) flushQuorum() bool {
	if !m.isPrimary() || m.node.admissionLSN == 0 {
		return false
	}
	d, _ := m.st.ListedD()
	if d.Mode == cluster.ModeAsync {
		return true
	}
	standbys := 0
	for _, f := range m.node.flushed {
		isSynchronous := f.inc != m.opt.Self && slices.Contains(d.Set, f.inc)
		hasAll := f.pos.Timeline == m.st.Epoch().Timeline && f.pos.LSN >= m.node.admissionLSN
		if isSynchronous && hasAll {
			standbys++
		}
	}
	return standbys >= d.K
}

// marginOver reports whether every container whose death was seen has had time to end its last process.
func (s peerSet) marginOver(now time.Duration) bool {
	for _, p := range s {
		// ownEvidence is what this node itself has seen of that peer's death.
		if p.ownEvidence == nil {
			continue
		}
		margin := defaultMargin
		if !p.ownEvidence.HeldTwice {
			margin = largeMargin
		}
		if now < p.evidenceAt+margin {
			return false
		}
	}
	return true
}

// onAdmitted records that the gate is open, and proposes the timings for the history.
func (m *Machine) onAdmitted() {
	m.node.serving = true
	if m.node.promoteTried { // not after a mere restart
		// Work that can wait does so for a moment, while the clients reconnect.
		m.beginYield()
	}
	m.image.expedite() // a new primary's image check is due: it reports what the standbys do not have
	m.status.expedite()
	m.leader.markServed()
	m.outage.onAdmitted()
	m.emit(Propose{Command: cluster.Command{Admitted: &cluster.Admitted{
		Epoch: m.epoch(), From: m.opt.Self,
		Timings: m.timeline.timings(m.now),
	}}})
}

// onFlushed records how far a standby has flushed the WAL of this primary.
func (m *Machine) onFlushed(p *peer, f cluster.Flushed) {
	if f.Epoch != m.epoch() || !m.isPrimary() {
		return
	}
	m.node.recordFlush(p.inc, cluster.Position{Timeline: f.Timeline, LSN: f.LSN})
}

// sendFlushed reports to the primary how far this standby has flushed its WAL. During an election it must not: the node
// has promised to help that primary no more.
func (m *Machine) sendFlushed(pos cluster.Position) {
	if !m.following() || m.isPrimary() || m.electing() {
		return
	}
	m.node.sentFlush = pos
	flushed := cluster.Flushed{Epoch: m.epoch(), Timeline: pos.Timeline, LSN: pos.LSN}
	m.send(m.st.Primary(), cluster.Envelope{Flushed: &flushed})
}

// watchFlush has a standby watch its own flush position until the primary serves. Each advance comes as FlushSeen.
func (m *Machine) watchFlush() {
	isStandby := m.following() && !m.isPrimary()
	if !isStandby || m.otherServes() || !m.mayStart(TaskWatchFlush, maxUrgentDelay) {
		return
	}
	if m.tryRepeat("watch", statusInterval) {
		m.runTask(Task{Kind: TaskWatchFlush, Limit: 10 * time.Second, Timeline: m.st.Epoch().Timeline})
	}
}

// repeatFlushReport sends the last flush position again while the watch lasts. The message may have been lost, and the
// watch reports only changes.
func (m *Machine) repeatFlushReport() {
	if m.node.sentFlush.LSN == 0 || !m.tasks.inBackground(TaskWatchFlush) {
		return
	}
	if m.tryRepeat("flushed", statusInterval) {
		m.sendFlushed(m.node.sentFlush)
	}
}

// watchFlushDuringStartup reads the flush position from the WAL files of a standby that does not accept connections
// yet. Without that, two nodes could wait for each other (PROTOCOL 5.6.g):
//
//  1. The standby accepts no connections until a certain transaction ends, which may be a prepared one.
//  2. Only a client of the primary can end that transaction.
//  3. The primary admits no clients until the standby has reported its flush position.
func (m *Machine) watchFlushDuringStartup() {
	startIsSlow := m.tasks.inForeground(TaskStartStandby) && m.now > m.tasks.foreground.began+time.Second
	primaryMayWait := m.following() && !m.electing() && !m.otherServes()
	if !startIsSlow || !primaryMayWait || m.tasks.inBackground(TaskWatchFlush) {
		return
	}
	if m.tryRepeat("watch", time.Second) {
		m.runTask(Task{Kind: TaskWatchFlush, Limit: time.Minute, Timeline: m.st.Epoch().Timeline, Unopened: true})
	}
}
