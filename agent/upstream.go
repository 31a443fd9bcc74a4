// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"errors"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// How long an upstream may send no WAL before it is set again (PROTOCOL 5.5.c).
const (
	minSilenceTimeout = 300 * time.Millisecond
	maxSilenceTimeout = 10 * time.Second // after several silent attempts
)

// upstream is the server that this node's Postgres follows, or asks to follow (PROTOCOL 5.5).
type upstream struct {
	state upstreamState

	// Until it agrees.
	attachAttempts int           // since the end of WAL was read
	requestedAt    time.Duration // the last time; zero: not yet

	// Once it has agreed.
	ok   cluster.AttachOK
	host string

	// Once the upstream file names it.
	epoch          cluster.Epoch // in which the upstream was set
	boot           cluster.Boot  // of the upstream's PID 1
	since          time.Duration
	silentAt       time.Duration // since when replay has wanted WAL and nothing has streamed; zero: not now
	silentAttempts int           // consecutive upstream settings that brought no WAL
}

type upstreamState uint8

const (
	upParked    upstreamState = iota // the upstream file names nobody
	upRequested                      // parked, and an attach request is on its way
	upAgreed                         // parked, and the upstream lets us follow from our present end of WAL
	upSet                            // the upstream file names it, or is about to
	upBroken                         // set, but it brings no WAL, or its PID 1 is another one now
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
	u.state, u.ok, u.host = upAgreed, ok, host
}

func (u *upstream) set(e cluster.Epoch, boot cluster.Boot, now time.Duration) {
	u.state, u.epoch, u.boot, u.since, u.silentAt = upSet, e, boot, now, 0
}

// fail marks the upstream as broken, so that it is set again.
func (u *upstream) fail() {
	if u.state == upSet {
		u.state = upBroken
	}
}

// following reports whether the upstream file was set in the current epoch.
func (m *Machine) following() bool { return m.node.upstream.attached() == m.epoch() }

// followPrimary points the upstream file at the primary.
func (m *Machine) followPrimary() {
	n := &m.node
	if m.promise.durable < m.epoch() { // a node that follows an epoch has promised at least that epoch (5.5.b)
		m.promiseTo(m.epoch())
		return
	}
	p := m.peers.get(m.st.Primary())
	if p == nil || n.upstream.state != upAgreed {
		return
	}
	ok := n.upstream.ok
	m.recordUpstream(p)
	m.runTask(Task{
		Kind: TaskSetUpstream, Limit: 5 * time.Second, Host: n.upstream.host, Port: ok.Port, App: ok.App, Timeline: ok.Timeline,
		Lineage: m.st.Lineage(), Members: m.slotTargets(), Tight: m.space.Tight(), LetGo: m.releaseBallastToFollow(ok.Timeline),
		Histories: ok.Histories,
	})
}

// startStandby starts Postgres as a standby. It follows nobody yet, unless it is a new clone and the primary has
// agreed: a copy may need WAL from the primary before it is consistent.
func (m *Machine) startStandby() {
	n := &m.node
	t := Task{Kind: TaskStartStandby, Limit: time.Hour, Members: m.slotTargets()}
	if n.copy == copyNew {
		t.Limit = copyTimeout // until it is consistent, it replays all that was written while it was made
	}
	if fit, _ := m.st.FitsState(n.end.pos, 0); n.end.known() && fit == cluster.FitPrefix && !m.electing() {
		t.Timeline, t.Lineage = m.st.Epoch().Timeline, m.st.Lineage()
	}
	if p := m.peers.get(m.st.Primary()); n.copy == copyNew && n.upstream.state == upAgreed && p != nil && !m.electing() {
		if m.promise.durable < m.epoch() {
			m.promiseTo(m.epoch())
			return
		}
		t.Host, t.Port, t.App = n.upstream.host, n.upstream.ok.Port, n.upstream.ok.App
		m.recordUpstream(p)
	}
	t.Primary = m.isPrimary() && !m.electing()
	if m.isPrimary() && t.Timeline != 0 {
		m.addStubs(&t)
	}
	m.runTask(t)
}

// recordUpstream records that the upstream file names p, or is about to. From now on the end of WAL moves.
func (m *Machine) recordUpstream(p *peer) {
	m.node.end.invalidate()
	m.node.upstream.set(m.epoch(), p.boot, m.now)
	delete(m.lastDone, "watch")
}

// checkUpstream gives up the upstream if the primary's address has changed, because another node may have taken the old
// one. It also does so if replay has waited for WAL for some time and nothing has streamed (PROTOCOL 5.5.c).
func (m *Machine) checkUpstream() {
	n := &m.node
	u := &n.upstream
	p := m.peers.get(m.st.Primary())
	elsewhere := m.following() && u.state == upSet && p != nil && p.linked() && p.host != u.host
	if m.tasks.inForeground(TaskStartStandby) && u.attached() != 0 && (elsewhere || u.state == upBroken || !m.following()) {
		m.killPostgres() // the start of a new clone may wait for WAL of that upstream
		return
	}
	if u.attached() == 0 || !m.pg.Running || m.tasks.inForeground(TaskSetUpstream) || (n.catchUp != nil && m.electing()) {
		u.silentAt = 0
		m.finishCatchUp()
		return
	}
	if elsewhere {
		u.fail()
		n.end.invalidate()
		return
	}
	if m.pg.Streaming {
		u.silentAt = 0
		if u.state == upSet && m.now >= u.since+maxSilenceTimeout { // a stream pauses once more where the timeline changes
			u.silentAttempts = 0
		}
		return
	}
	if !m.pg.WantsWAL {
		u.silentAt = 0
		return
	}
	if u.silentAt == 0 {
		u.silentAt = m.now
	}
	timeout := max(minSilenceTimeout, 2*n.fenceTook) // reattaching costs a fence
	if m.starving() {                                // and a login, which may be what takes so long
		timeout = maxSilenceTimeout
	}
	timeout += m.reloadCost() // the receiver starts only after the reload
	if p != nil {
		timeout += receiverRoundTrips * p.roundTrip()
	}
	timeout = min(timeout<<min(u.silentAttempts, 10), maxSilenceTimeout) + slowLogin*m.slow.took
	if m.overdue(u.silentAt, timeout) && u.state == upSet && p != nil && p.linked() {
		u.fail()
		u.silentAttempts++
		u.silentAt = 0
		n.end.invalidate()
	}
}

// onDetach handles the primary's request to stop following it.
func (m *Machine) onDetach(p *peer, d cluster.Detach) {
	if p.inc == m.st.Primary() && d.Epoch == m.epoch() && m.following() {
		m.node.upstream.fail()
		m.node.end.invalidate()
		m.log(false, "upstream asks to detach", "", d.Why)
	}
}

// onUpstreamRestarted gives up the upstream when its PID 1 has restarted: the new boot has not agreed to the attach
// (PROTOCOL 5.5.c).
func (m *Machine) onUpstreamRestarted(p *peer, b cluster.Boot) {
	if m.st != nil && m.following() && m.st.Primary() == p.inc && m.node.upstream.boot != b {
		m.node.upstream.fail()
		m.node.end.invalidate()
	}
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

// onUpstreamSet begins to wait for WAL: the time that the task took does not count as the upstream's silence.
func (m *Machine) onUpstreamSet() {
	m.node.upstream.since = m.now
	m.node.upstream.silentAt = 0
}

// onSetUpstreamFailed gives up the upstream. Its file may have been written all the same, so WAL may have arrived.
func (m *Machine) onSetUpstreamFailed(err error) {
	m.node.upstream.fail()
	m.node.end.invalidate()
	if errors.Is(err, ErrHalfStarted) {
		m.pg.Running = true // processes may be left
		m.killPostgres()
	}
}
