// SPDX-License-Identifier: Apache-2.0

package agent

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
	joined bool // this boot has been registered, so grants holds every grant from now on
}

// watchdogState is what is known about the process that suspends Postgres when the lease expires (PROTOCOL 4.5).
type watchdogState struct {
	alive    bool
	deadline time.Duration // the last one sent to it; zero: disarmed
}

// primaryLease is what the voters have granted this node as the primary. It is reset with each epoch and each change of
// the voters.
type primaryLease struct {
	cluster.Lease
	renewedAt time.Duration
	before    time.Duration // when the lease that the previous voters granted ends (PROTOCOL 4.6.a)
}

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
// about to end (PROTOCOL 4).
func (m *Machine) maintainLease() {
	if m.mayServe() && (m.lease.renewedAt == 0 || m.now >= m.lease.renewedAt+m.renewInterval()-m.beatSlack()) {
		m.renewLease()
	}
	if m.suspended() { // the deadline stays in the past, or the watchdog would continue Postgres
		m.endSuspension()
		return
	}
	// The deadline remains through an election and after it, because a planned stop may take longer.
	if !m.mayWrite() || (m.st.Primary() != m.opt.Self && !m.stop.begun) {
		m.setDeadline(0)
		return
	}
	if m.tasks.inForeground(TaskKill) && m.watchdog.deadline != 0 {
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

// renewInterval is a fifth of the lease. It is much less until there is a lease, because voters refuse until they have
// applied the Elect.
func (m *Machine) renewInterval() time.Duration {
	every := cluster.RenewEvery(m.st.Lease())
	switch e := m.lease.Ends(m.st.Voters()); {
	case e > m.now: // the lease that it has may be a much shorter one, from before a change
		return min(every, max((e-m.lease.renewedAt)/3, minRenewInterval))
	case m.now < m.epochAt+eagerRenewWindow:
		return eagerRenewInterval
	}
	return every / 4
}

// mayServe reports whether this node may be the primary of the present epoch, except for the lease.
func (m *Machine) mayServe() bool {
	return m.isPrimary() && m.registered() && m.promise.inMemory <= m.epoch() && m.watchdog.alive && !m.node.gaveUp()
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

func (m *Machine) leaseValid() bool {
	e := m.leaseEnds()
	return m.mayServe() && e != 0 && m.now < e-cluster.KillMargin
}

// confirmVoters tells the log that a majority of the newest voters has granted the lease (PROTOCOL 4.6.a).
func (m *Machine) confirmVoters() {
	if m.st.VotersConfirmed() || !m.isPrimary() || m.st.Phase != cluster.PhasePromoted ||
		!m.lease.Valid(m.st.Voters(), m.now) {
		return
	}
	m.propose("confirm_voters", cluster.Command{ConfirmVoters: &cluster.ConfirmVoters{
		Epoch: m.epoch(), From: m.opt.Self, Config: newestConfig(m.st),
	}})
}

// armWatchdog tells the watchdog when the lease ends. This happens before a task starts that makes Postgres read-write,
// and that task waits for the watchdog's answer (PROTOCOL 4.5.c).
func (m *Machine) armWatchdog() { m.setDeadline(m.leaseEnds() - cluster.KillMargin) }

func (m *Machine) setDeadline(at time.Duration) {
	if at != m.watchdog.deadline {
		m.watchdog.deadline = at
		m.emit(Deadline{At: at})
	}
}

// onRenew answers a primary that asks for a grant.
func (m *Machine) onRenew(p *peer, r cluster.Renew) {
	if !m.grantLease(p.inc, r) {
		m.send(p.inc, cluster.Envelope{Refuse: &cluster.Refuse{Epoch: r.Epoch, Promise: m.promise.inMemory}})
		return
	}
	p.ownEvidence = nil // it is alive, whatever this node has seen (6.4)
	g := cluster.Grant(r)
	m.send(p.inc, cluster.Envelope{Grant: &g})
}

// grantLease decides as a voter (PROTOCOL 4.2). It uses the promise in memory, so that a fence stops grants before the
// promise is durable.
func (m *Machine) grantLease(from cluster.Incarnation, r cluster.Renew) bool {
	if !m.registered() || r.Config != newestConfig(m.st) || !cluster.MayGrant(m.st, m.opt.Self, from, m.promise.inMemory, r) {
		return false
	}
	m.voter.grants.Granted(m.now, r.Epoch, time.Duration(r.LeaseMS)*time.Millisecond)
	return true
}
