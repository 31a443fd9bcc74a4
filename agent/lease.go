// SPDX-License-Identifier: Apache-2.0

package agent

// A primary that is cut off cannot know that another one is being elected, so it must stop by itself first. It therefore
// serves only under a lease, which it asks every voter to renew several times before it ends. The lease holds while a
// majority has granted it. A voter that takes part in an election grants no more, and reports its last grant, so the
// raft leader knows how long to wait before it elects (PROTOCOL 4).
//
// This file has both sides: the primary's and the voter's. PID 1 may itself hang when the lease ends, so a separate
// watchdog process is told each deadline, and suspends Postgres when one passes. suspend.go handles what follows.

import (
	"cmp"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// defaultLease is what a restarted voter assumes it has granted, until raft's log shows a longer lease (PROTOCOL 4.2).
const defaultLease = 2 * time.Second

// voterState is the leases that this node has granted as a voter.
type voterState struct {
	grants cluster.GrantMemory
	// joined is set once this boot has been registered. Until then, grants holds a guess at what the last boot may have
	// granted, which grows with the leases that raft's log shows.
	joined     bool
	joinedAt   time.Duration
	hasGranted bool // since PID 1 started
}

// watchdogState is what is known about the process that suspends Postgres when the lease expires (PROTOCOL 4.5).
type watchdogState struct {
	alive    bool          // without a watchdog, this node asks for no lease
	deadline time.Duration // the last one sent to it; zero: disarmed
}

// primaryLease is what the voters have granted this node as the primary. It is reset with each epoch and each change of
// the voters.
type primaryLease struct {
	cluster.Lease
	renewedAt time.Duration // when the voters were last asked; zero: not since the reset
	before    time.Duration // when the lease that the previous voters granted ends (PROTOCOL 4.6.a)
}

// minRenewInterval bounds how often a lease is renewed because it has little time left.
const minRenewInterval = 200 * time.Millisecond

// A primary asks for its first lease very often, but only for a short time.
const (
	eagerRenewWindow   = 300 * time.Millisecond
	eagerRenewInterval = 4 * time.Millisecond
)

// resetLease drops every grant. before is when the lease that the previous voters granted ends.
func (m *Machine) resetLease(before time.Duration) {
	m.lease = primaryLease{before: before}
	m.lease.Reset(m.epoch(), newestConfig(m.st))
}

// maintainLease renews the lease of a primary, tells the watchdog the deadline, and suspends Postgres when the lease is
// about to end.
func (m *Machine) maintainLease() {
	if m.mayServe() && m.renewalDue() {
		m.renewLease()
	}
	if m.opt.InPlace { // no other primary can be elected, so the lease never ends (PROTOCOL 27.4)
		return
	}
	if m.suspended() { // the deadline stays in the past, or the watchdog would continue Postgres
		m.endSuspension()
		return
	}
	// The deadline remains through an election and after it, because a planned stop may take longer.
	leaseApplies := m.st.Primary() == m.opt.Self || m.stop.begun
	if !m.mayWrite() || !leaseApplies {
		m.setDeadline(0)
		return
	}
	if m.tasks.inForeground(TaskKill) && m.watchdog.deadline != 0 { // the last deadline stands until the kill has ended
		return
	}
	m.armWatchdog()
	m.noticeLapse()
	if m.suspended() {
		m.endSuspension()
	}
}

// loseLease records why Postgres is killed: the election that follows should name the cause.
func (m *Machine) loseLease(how string) {
	m.node.leaseLost = cmp.Or(m.node.leaseLost, m.node.suspendedAt, m.now)
	m.log(true, "lease lost", "", "no majority of voters renewed it: "+how)
}

// renewalDue reports whether it is time to ask the voters again.
func (m *Machine) renewalDue() bool {
	last := m.lease.renewedAt
	return last == 0 || m.now >= last+m.renewInterval()-m.beatSlack()
}

// renewInterval is a fifth of the lease. It is much less until there is a lease, because voters refuse until they have
// applied the Elect, or the registration of their own boot.
func (m *Machine) renewInterval() time.Duration {
	every := cluster.RenewEvery(m.st.Lease())
	ends := m.lease.Ends(m.st.Voters())
	switch {
	case ends > m.now:
		// If the lease has just been made longer, the one that is held is still short. It gets a renewal in time.
		thirdOfRest := (ends - m.lease.renewedAt) / 3
		return min(every, max(thirdOfRest, minRenewInterval))
	case m.now < max(m.epochAt, m.voter.joinedAt)+eagerRenewWindow:
		return eagerRenewInterval
	}
	return every / 4
}

// mayServe reports whether this node may be the primary of the present epoch, except for the lease.
func (m *Machine) mayServe() bool {
	if !m.isPrimary() || !m.registered() {
		return false
	}
	leftEpoch := m.promise.inMemory > m.epoch() || m.node.gaveUp()
	return !leftEpoch && (m.watchdog.alive || m.opt.InPlace)
}

// renewLease asks every voter for a grant, this node included.
func (m *Machine) renewLease() {
	m.lease.renewedAt = m.now
	r := cluster.Renew{Epoch: m.epoch(), T0: int64(m.now), LeaseMS: m.st.LeaseMS, Config: newestConfig(m.st)}
	if m.grantLease(m.opt.Self, r) {
		m.lease.Granted(m.opt.Self, cluster.Grant(r))
	}
	for _, p := range m.peers {
		if m.st.IsVoter(p.inc) {
			m.send(p.inc, cluster.Envelope{Renew: &r})
		}
	}
}

// leaseEnds is when this node's lease ends. Until the newest voters are confirmed, a lease of the previous ones counts
// too, because an election needs a majority of both.
func (m *Machine) leaseEnds() time.Duration {
	e := m.lease.Ends(m.st.Voters())
	if !m.st.VotersConfirmed() {
		e = max(e, m.lease.before)
	}
	return e
}

// leaseValid reports whether this node holds a lease, with enough time left to suspend Postgres before it ends.
func (m *Machine) leaseValid() bool {
	ends := m.leaseEnds()
	return m.mayServe() && ends != 0 && (m.now < ends-cluster.KillMargin || m.opt.InPlace)
}

// confirmVoters tells raft's log that a majority of the newest voters has granted the lease. Only then may the voters
// change again, and an election no longer needs a majority of the previous ones (PROTOCOL 4.6).
func (m *Machine) confirmVoters() {
	isPromoted := m.isPrimary() && m.st.Phase == cluster.PhasePromoted
	if m.st.VotersConfirmed() || !isPromoted || !m.lease.Valid(m.st.Voters(), m.now) {
		return
	}
	m.propose("confirm_voters", cluster.Command{ConfirmVoters: &cluster.ConfirmVoters{
		Epoch: m.epoch(), From: m.opt.Self, Config: newestConfig(m.st),
	}})
}

// armWatchdog tells the watchdog when the lease ends. This happens before a task starts that makes Postgres read-write,
// and that task waits for the watchdog's answer (PROTOCOL 4.5.c).
func (m *Machine) armWatchdog() { m.setDeadline(m.leaseEnds() - cluster.KillMargin) }

// setDeadline tells the watchdog a deadline that has changed. Zero disarms it. A node in place has none, because
// no other primary can be elected (PROTOCOL 27.4).
func (m *Machine) setDeadline(at time.Duration) {
	if at != m.watchdog.deadline && !m.opt.InPlace {
		m.watchdog.deadline = at
		m.emit(Deadline{At: at})
	}
}

// onWatchdogChanged records whether there is a watchdog. A new one does not know the deadline, so it is told again.
func (m *Machine) onWatchdogChanged(e WatchdogChanged) {
	m.watchdog.alive = e.Alive
	if e.Alive && m.watchdog.deadline != 0 {
		m.emit(Deadline{At: m.watchdog.deadline})
	}
}

// onRenew answers a primary that asks for a grant.
func (m *Machine) onRenew(p *peer, r cluster.Renew) {
	if !m.grantLease(p.inc, r) {
		m.send(p.inc, cluster.Envelope{Refuse: &cluster.Refuse{Epoch: r.Epoch, Promise: m.promise.inMemory}})
		return
	}
	p.ownEvidence = nil // the primary is alive, whatever this node has seen of its death (PROTOCOL 6.4)
	g := cluster.Grant(r)
	m.send(p.inc, cluster.Envelope{Grant: &g})
}

// assumeEarlierGrants is called with each new replicated state. Grants are not stored, so a voter that has just started
// assumes that it gave one a moment ago, for the longest lease that it can have known. Raft's log up to this boot's
// registration shows that length (PROTOCOL 4.2).
func (m *Machine) assumeEarlierGrants(isFirstState bool) {
	if isFirstState {
		m.voter.grants = cluster.RestartedGrantMemory(m.now, defaultLease)
	}
	if !m.voter.joined {
		m.voter.grants.Raise(m.st.LongestLease())
		m.voter.joined, m.voter.joinedAt = m.registered(), m.now
	}
}

// grantLease decides on a request as a voter, and remembers the grant if it gives one (PROTOCOL 4.2). It uses the promise
// in memory, so that a fence stops grants before the promise is durable.
func (m *Machine) grantLease(from cluster.Incarnation, r cluster.Renew) (granted bool) {
	knowsSameVoters := r.Config == newestConfig(m.st)
	if !m.registered() || !knowsSameVoters || !cluster.MayGrant(m.st, m.opt.Self, from, m.promise.inMemory, r) {
		return false
	}
	m.voter.grants.Granted(m.now, r.Epoch, time.Duration(r.LeaseMS)*time.Millisecond)
	m.voter.hasGranted = true
	return true
}
