// SPDX-License-Identifier: Apache-2.0

package agent

// A standby gets its WAL from the server that its upstream file names: a libpq service file to which primary_conninfo
// points. While that file is parked, it names nobody, and the standby acknowledges nothing (PROTOCOL 1.8).
//
// The file is set only after the upstream has agreed that this node's WAL is a prefix of its own (attach.go). That
// agreement is with one run of PID 1, at one address, in one epoch. This file sets the upstream, and gives it up if any
// of these changes, or no WAL arrives. The node table then has the file parked and the end of WAL read, and asks again
// (PROTOCOL 5.5.c).

import (
	"errors"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// How long an upstream may send no WAL before it is set again.
const (
	minSilenceTimeout = 300 * time.Millisecond
	maxSilenceTimeout = 10 * time.Second // after several silent attempts
)

// upstream is the server that this node's Postgres follows, or asks to follow. That is the primary or, during an
// election, a node from which it fetches missing WAL (catchup.go).
type upstream struct {
	state upstreamState

	// Until it agrees.
	attachAttempts int           // requests since the end of WAL was read
	requestedAt    time.Duration // the last one; zero: none yet

	// Once it has agreed.
	ok   cluster.AttachOK // its answer
	host string           // its address at that time

	// Once the upstream file names it.
	epoch          cluster.Epoch // in which the file was set
	boot           cluster.Boot  // of the upstream's PID 1
	since          time.Duration // when the file was set
	silentAt       time.Duration // since when replay has wanted WAL and nothing has streamed; zero: not now
	silentAttempts int           // consecutive settings of the file that brought no lasting stream
}

// upstreamState normally advances in the order of these constants, and then returns to upParked.
type upstreamState uint8

const (
	upParked    upstreamState = iota // the upstream file names nobody
	upRequested                      // parked, and an attach request is on its way
	upAgreed                         // parked, and the upstream lets us follow from our present end of WAL
	upSet                            // the upstream file names it, or is about to
	upBroken                         // still set, but given up: the file has to be parked
)

// attached is the epoch in which the upstream file was set, or zero if it is parked.
func (u *upstream) attached() cluster.Epoch {
	if u.state == upSet || u.state == upBroken {
		return u.epoch
	}
	return 0
}

// park drops the upstream, and an agreement on an end of WAL that is no longer current. A pending attach request may
// still be answered.
func (u *upstream) park() {
	u.attachAttempts = 0
	if u.state != upRequested {
		u.state = upParked
	}
}

// withdraw forgets an agreement of an earlier phase.
func (u *upstream) withdraw() {
	if u.state == upAgreed {
		u.state = upParked
	}
}

// newEpoch forgets everything but a set upstream, which is in force until the upstream file is parked.
func (u *upstream) newEpoch() {
	state := upParked
	if u.attached() != 0 {
		state = upSet
	}
	*u = upstream{state: state, epoch: u.epoch, boot: u.boot, since: u.since, silentAt: u.silentAt}
}

func (u *upstream) agree(ok cluster.AttachOK, host string) {
	u.state = upAgreed
	u.ok, u.host = ok, host
}

func (u *upstream) set(e cluster.Epoch, boot cluster.Boot, now time.Duration) {
	u.state = upSet
	u.epoch, u.boot = e, boot
	u.since = now
	u.silentAt = 0
}

// fail marks the upstream as broken, so that it is set again.
func (u *upstream) fail() {
	if u.state == upSet {
		u.state = upBroken
	}
}

// following reports whether the upstream file was set in the current epoch. WAL need not be streaming.
func (m *Machine) following() bool { return m.node.upstream.attached() == m.epoch() }

// followPrimary points the upstream file at the primary, which has agreed.
func (m *Machine) followPrimary() {
	// A node that follows an epoch must never help an older one again, so its promise comes first (PROTOCOL 5.5.b).
	if m.promise.durable < m.epoch() {
		m.promiseTo(m.epoch())
		return
	}
	u := &m.node.upstream
	primary := m.peers.get(m.st.Primary())
	if primary == nil || u.state != upAgreed {
		return
	}
	m.recordUpstream(primary)
	m.runTask(Task{
		Kind:      TaskSetUpstream,
		Limit:     5 * time.Second,
		Host:      u.host,
		Port:      u.ok.Port,
		App:       u.ok.App,
		Timeline:  u.ok.Timeline,
		Histories: u.ok.Histories,
		Lineage:   m.st.Lineage(),
		Members:   m.slotTargets(),
		Tight:     m.space.Tight(),
		LetGo:     m.releaseBallastToFollow(u.ok.Timeline),
	})
}

// onUpstreamSet begins to wait for WAL: the time that the task took does not count as the upstream's silence.
func (m *Machine) onUpstreamSet() {
	m.node.upstream.since = m.now
	m.node.upstream.silentAt = 0
}

// onSetUpstreamFailed gives up the upstream. Its file may have been written all the same, so WAL may have arrived.
func (m *Machine) onSetUpstreamFailed(err error) {
	m.giveUpUpstream()
	if errors.Is(err, ErrHalfStarted) {
		m.pg.Running = true // processes may be left
		m.killPostgres()
	}
}

// startStandby starts Postgres as a standby. It follows nobody yet, unless the data has just been cloned or rewound and
// the primary has agreed: such data may need WAL from the primary before it is consistent.
func (m *Machine) startStandby() {
	n, u := &m.node, &m.node.upstream
	t := Task{Kind: TaskStartStandby, Limit: time.Hour, Members: m.slotTargets(), Primary: m.isPrimary()}
	isNewCopy := n.copy == copyNew
	if isNewCopy {
		t.Limit = copyTimeout // until it is consistent, it replays all that was written while it was made
	}
	// If the task knows the epoch's lineage, it first moves WAL files of other timelines aside (PROTOCOL 5.5.f).
	fit, _ := m.st.FitsState(n.end.pos, 0)
	if n.end.known() && fit == cluster.FitPrefix && !m.electing() {
		t.Timeline, t.Lineage = m.st.Epoch().Timeline, m.st.Lineage()
	}
	primary := m.peers.get(m.st.Primary())
	primaryAgreed := u.state == upAgreed && primary != nil && !m.electing()
	if isNewCopy && primaryAgreed {
		if m.promise.durable < m.epoch() { // as in followPrimary
			m.promiseTo(m.epoch())
			return
		}
		t.Host, t.Port, t.App = u.host, u.ok.Port, u.ok.App
		m.recordUpstream(primary)
	}
	if m.isPrimary() && t.Timeline != 0 { // it is promoted next
		m.addStubs(&t)
	}
	m.runTask(t)
}

// onStandbyStarted records that Postgres runs in recovery.
func (m *Machine) onStandbyStarted() {
	n := &m.node
	m.pg = Facts{Running: true}
	n.ran = true
	if n.copy == copyNew {
		n.copy = copyRan
	}
}

// onStandbyStartFailed kills what a failed start has left.
func (m *Machine) onStandbyStartFailed(err error) {
	if errors.Is(err, ErrNeedsWAL) {
		m.node.copy = copyNew // like a new clone, it gets its upstream before it starts
	}
	m.pg.Running = true // processes may be left
	m.killPostgres()
}

// recordUpstream records that the upstream file names p, or is about to. From now on the end of WAL moves.
func (m *Machine) recordUpstream(p *peer) {
	m.node.end.invalidate()
	m.node.upstream.set(m.epoch(), p.boot, m.now)
	delete(m.lastDone, "watch") // a new primary waits for this node's flush position, so TaskWatchFlush is due at once
}

// giveUpUpstream leads the node table to park the upstream file, read the end of WAL, and ask the primary again.
func (m *Machine) giveUpUpstream() {
	m.node.upstream.fail()
	m.node.end.invalidate()
}

// checkUpstream gives up an upstream that has another address now, or sends no WAL. It is called after every event.
func (m *Machine) checkUpstream() {
	u := &m.node.upstream
	primary := m.peers.get(m.st.Primary())
	// Another node may have taken the old address, and has not agreed to anything.
	hasMoved := m.following() && u.state == upSet && primary.isLinkedElsewhere(u.host)

	// The start of a new clone may wait for WAL of its upstream for ever, and no other task could park the file.
	startsWithUpstream := m.tasks.inForeground(TaskStartStandby) && u.attached() != 0
	obsolete := hasMoved || u.state == upBroken || !m.following()
	if startsWithUpstream && obsolete {
		m.killPostgres()
		return
	}

	expectsWAL := u.attached() != 0 && m.pg.Running && !m.tasks.inForeground(TaskSetUpstream)
	inCatchUp := m.node.catchUp != nil && m.electing() // which has its own timeout
	switch {
	case !expectsWAL || inCatchUp:
		u.silentAt = 0
		m.finishCatchUp()
	case hasMoved:
		m.giveUpUpstream()
	case m.pg.Streaming:
		u.silentAt = 0
		// Only a lasting stream counts as a success: one pauses once more where the timeline changes.
		if u.state == upSet && m.now >= u.since+maxSilenceTimeout {
			u.silentAttempts = 0
		}
	case m.pg.WantsWAL:
		m.timeSilence(primary)
	default: // Postgres replays the WAL that it has, and needs no receiver before the end of that
		u.silentAt = 0
	}
}

// isLinkedElsewhere reports whether p, which may be nil, is linked at another address than host.
func (p *peer) isLinkedElsewhere(host string) bool {
	return p != nil && p.linked() && p.host != host
}

// timeSilence is called while replay waits for WAL and nothing streams. It gives the upstream up if that lasts too
// long, but only while the primary is linked, and so can be asked again.
func (m *Machine) timeSilence(primary *peer) {
	u := &m.node.upstream
	if u.silentAt == 0 {
		u.silentAt = m.now
	}
	if u.state != upSet || primary == nil || !primary.linked() {
		return
	}
	if m.overdue(u.silentAt, m.silenceTimeout(primary)) {
		m.giveUpUpstream()
		u.silentAttempts++
		u.silentAt = 0
	}
}

// silenceTimeout is how long a WAL receiver may take to stream. It doubles with each attempt that has failed.
func (m *Machine) silenceTimeout(primary *peer) time.Duration {
	// fenceTook is how long it last took to end the WAL receiver and read the end of WAL.
	timeout := max(minSilenceTimeout, 2*m.node.fenceTook) // another attempt costs a TaskFence
	if m.starving() {
		timeout = maxSilenceTimeout // it also costs a login, which may be what takes so long without CPU
	}
	timeout += m.reloadCost() // the receiver starts only after the reload
	timeout += receiverRoundTrips * primary.roundTrip()
	timeout = min(timeout<<min(m.node.upstream.silentAttempts, 10), maxSilenceTimeout)
	// slow.took is how long a fence has taken lately, if it was slow. A login then takes a multiple of that.
	return timeout + slowLogin*m.slow.took
}

// onDetach handles the primary's request to stop following it, as before a switchover.
func (m *Machine) onDetach(p *peer, d cluster.Detach) {
	if p.inc == m.st.Primary() && d.Epoch == m.epoch() && m.following() {
		m.giveUpUpstream()
		m.log(false, "upstream asks to detach", "", d.Why)
	}
}

// onUpstreamRestarted is called when any peer links with a new boot of its PID 1. If it is the upstream, that is given
// up, because the new boot has not agreed to anything.
func (m *Machine) onUpstreamRestarted(p *peer, b cluster.Boot) {
	isUpstream := m.st != nil && m.following() && m.st.Primary() == p.inc
	if isUpstream && m.node.upstream.boot != b {
		m.giveUpUpstream()
	}
}
