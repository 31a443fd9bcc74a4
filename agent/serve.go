// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// primaryLease is what the voters have granted this node as the primary. It is reset with each epoch and each change of the voters.
type primaryLease struct {
	cluster.Lease
	renewedAt time.Duration
	before    time.Duration // when the lease that the previous voters granted ends (PROTOCOL 4.6.a)
}

// resetLease drops every grant. before is when the lease that the previous voters granted ends.
func (m *Machine) resetLease(before time.Duration) {
	m.lease = primaryLease{before: before}
	m.lease.Reset(m.epoch(), newestConfig(m.st))
}

// maintainLease renews the lease of a primary, tells the watchdog the deadline, and kills Postgres when the lease is about to end
// (PROTOCOL 4).
func (m *Machine) maintainLease() {
	if m.mayServe() && (m.lease.renewedAt == 0 || m.now >= m.lease.renewedAt+m.renewInterval()) {
		m.renewLease()
	}
	// The deadline remains through an election and after it, because a planned stop may take longer.
	if !m.mayWrite() || m.st.Primary() != m.opt.Self && !m.stop.begun {
		m.setDeadline(0)
		return
	}
	m.armWatchdog()
	if m.now >= m.deadline && !m.taskIs(TaskKill) {
		m.loseLease("killing postgres")
		m.killPostgres()
	}
}

// loseLease notes why Postgres is killed: the election that follows should name the cause.
func (m *Machine) loseLease(how string) {
	m.node.leaseLost = cmp.Or(m.node.leaseLost, m.now)
	m.log(true, "lease lost", "", "no majority of voters renewed it: "+how)
}

// renewInterval is a fifth of the lease. It is much less until there is a lease, because voters refuse until they have applied the
// Elect.
func (m *Machine) renewInterval() time.Duration {
	every := cluster.RenewEvery(m.st.Lease())
	switch e := m.lease.Ends(m.st.Voters()); {
	case e > m.now: // the lease that it has may be a much shorter one, of before a change
		return min(every, max((e-m.lease.renewedAt)/3, minRenewInterval))
	case m.now < m.epochAt+eagerRenewWindow:
		return eagerRenewInterval
	}
	return every / 4
}

const minRenewInterval = 200 * time.Millisecond

// A primary asks for its first lease very often, but only for a short time.
const (
	eagerRenewWindow   = 300 * time.Millisecond
	eagerRenewInterval = 4 * time.Millisecond
)

// mayServe reports whether this node may be the primary of the present epoch, except for the lease.
func (m *Machine) mayServe() bool {
	return m.isPrimary() && m.registered() && m.promiseNow <= m.epoch() && m.watchdog && !m.node.gaveUp()
}

// armWatchdog tells the watchdog when the lease ends. This happens before a task starts that makes Postgres read-write, and that task waits
// for the watchdog's answer (PROTOCOL 4.5.c).
func (m *Machine) armWatchdog() { m.setDeadline(m.leaseEnds() - cluster.KillMargin) }

func (m *Machine) setDeadline(at time.Duration) {
	if at != m.deadline {
		m.deadline = at
		m.emit(Deadline{At: at})
	}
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

// onRenew answers a primary that asks for a grant.
func (m *Machine) onRenew(p *peer, r cluster.Renew) {
	if !m.grantLease(p.inc, r) {
		m.send(p.inc, cluster.Envelope{Refuse: &cluster.Refuse{Epoch: r.Epoch, Promise: m.promiseNow}})
		return
	}
	p.ownEvidence = nil // it is alive, whatever this node has seen (6.4)
	g := cluster.Grant(r)
	m.send(p.inc, cluster.Envelope{Grant: &g})
}

// grantLease decides as a voter (PROTOCOL 4.2). It goes by the promise in memory, so that a fence stops grants before the promise is
// durable.
func (m *Machine) grantLease(from cluster.Incarnation, r cluster.Renew) bool {
	if !m.registered() || r.Config != newestConfig(m.st) || !cluster.MayGrant(m.st, m.opt.Self, from, m.promiseNow, r) {
		return false
	}
	m.grants.Granted(m.now, r.Epoch, time.Duration(r.LeaseMS)*time.Millisecond)
	return true
}

// leaseEnds is when this node's lease ends. Until the newest voters are confirmed, a lease of the previous ones counts too, because
// an election needs a majority of both.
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

const gateTimeout = 5 * time.Second

// onElectionProposed closes the gate while the entry that elects this node is being committed (PROTOCOL 14.1, step 6). If the entry is rejected, the sessions on this standby were terminated needlessly.
func (m *Machine) onElectionProposed(p cluster.Proposed) {
	e := p.Elect
	if !m.electing() || e.Election != m.st.Election.Index || !m.pg.Running || m.mayWrite() || m.fencedEpoch() < m.st.Election.Epoch {
		return
	}
	next, _ := cluster.Apply(m.st, m.applied+1, cluster.Command{Elect: &e})
	if next.Phase == cluster.PhasePromoting && next.Primary() == m.opt.Self {
		m.closeGate(m.settingsIn(next, false))
	}
}

// closeGate keeps clients out. The same reload gives Postgres the sync names of the epoch.
func (m *Machine) closeGate(s Settings) {
	n := &m.node
	if n.gate == gateClosing || n.gate == gateClosed && !m.isPrimary() || m.now < n.retryAt {
		return
	}
	n.gate = gateClosing
	m.runTask(Task{Kind: TaskCloseGate, Limit: gateTimeout, Settings: s})
	n.gateTask = m.idSeq
}

// readerBlockTime is long enough for a failover.
const readerBlockTime = 30 * time.Second

// blockReaders terminates the sessions of a standby whose lock table is full, and rejects readers for a while. Otherwise one of them could keep it from following the next primary (PROTOCOL 12.12).
func (m *Machine) blockReaders() {
	n := &m.node
	if m.st == nil || m.isPrimary() || !m.pg.Running || n.gate != gateOpen && n.gate != gateUnknown {
		return
	}
	m.log(true, "readers are kept out", "", "this standby is out of shared memory, mostly because a session holds too many locks: all sessions end, and nobody gets in for 30 s")
	n.gate, n.readersBlockedUntil = gateClosing, m.now+readerBlockTime
	m.runTask(Task{Kind: TaskCloseGate, Limit: gateTimeout, Standby: true})
	n.gateTask = m.idSeq
}

// openGate lets clients of a standby in again, after another node was elected or after blockReaders.
func (m *Machine) openGate() {
	n := &m.node
	if (n.gate == gateClosed || n.gate == gateUnknown) && m.now >= n.readersBlockedUntil && !m.electing() && !m.isPrimary() && m.pg.Running && m.due("open gate", statusInterval) {
		n.gate = gateOpening
		m.runTask(Task{Kind: TaskOpenGate, Limit: gateTimeout})
		n.gateTask = m.idSeq
	}
}

// onGateDone handles the end of a task on the gate. Tasks of an earlier run of Postgres are ignored.
func (m *Machine) onGateDone(t *runningTask, e Done) {
	n := &m.node
	if t.ID != n.gateTask {
		return
	}
	switch {
	case e.Err != nil:
		n.gate = gateUnknown
		if t.Kind == TaskCloseGate {
			m.backoff()
		}
	case t.Kind == TaskCloseGate:
		n.gate = gateClosed
		held := n.deferredAttaches
		n.deferredAttaches = nil
		for _, h := range held {
			if p := m.peer(h.from); p != nil {
				m.onAttach(p, h.Attach)
			}
		}
	default:
		n.gate = gateOpen
	}
}

// deferAttach defers a standby's attach request until the gate is closed. A WAL sender that is just connecting has no process title yet, and would be terminated with the clients.
func (m *Machine) deferAttach(p *peer, a cluster.Attach) bool {
	n := &m.node
	if !m.isPrimary() || m.st.Phase != cluster.PhasePromoting || m.pg.ReadWrite || n.gate == gateClosed || a.Epoch != m.epoch() {
		return false
	}
	for i := range n.deferredAttaches {
		if n.deferredAttaches[i].from == p.inc {
			n.deferredAttaches[i].Attach = a
			return true
		}
	}
	n.deferredAttaches = append(n.deferredAttaches, deferredAttach{p.inc, a})
	return true
}

// flushQuorum reports whether k other members of the listed Set have flushed, on this timeline, all that recovery has replayed
// (5.7.c).
func (m *Machine) flushQuorum() bool {
	if !m.isPrimary() || m.node.admissionLSN == 0 {
		return false
	}
	d, _ := m.st.ListedD()
	if d.Mode == cluster.ModeAsync {
		return true
	}
	n := 0
	for _, f := range m.node.flushed {
		if f.inc != m.opt.Self && slices.Contains(d.Set, f.inc) &&
			f.pos.Timeline == m.st.Epoch().Timeline && f.pos.LSN >= m.node.admissionLSN {
			n++
		}
	}
	return n >= d.K
}

// onFlushed notes how far a standby has flushed the WAL of this primary.
func (m *Machine) onFlushed(p *peer, f cluster.Flushed) {
	if f.Epoch != m.epoch() || !m.isPrimary() {
		return
	}
	pos := cluster.Position{Timeline: f.Timeline, LSN: f.LSN}
	for i := range m.node.flushed {
		if m.node.flushed[i].inc == p.inc {
			m.node.flushed[i].pos = pos
			return
		}
	}
	m.node.flushed = append(m.node.flushed, standbyFlush{p.inc, pos})
}

// sendFlushed tells the primary how far this standby has flushed its WAL.
func (m *Machine) sendFlushed(pos cluster.Position) {
	if m.following() && !m.isPrimary() && !m.electing() {
		m.node.sentFlush = pos
		m.send(m.st.Primary(), cluster.Envelope{Flushed: &cluster.Flushed{Epoch: m.epoch(), Timeline: pos.Timeline, LSN: pos.LSN}})
	}
}

// watchFlushDuringStartup reports the flush position of a standby that does not accept connections yet to a primary that waits for it. A prepared transaction can keep the standby closed, and only a client of the primary can end that (PROTOCOL 5.6.g).
func (m *Machine) watchFlushDuringStartup() {
	if m.taskIs(TaskRecovery) && m.now > m.task.began+time.Second && m.following() && !m.electing() && !m.otherServes() &&
		!m.sideIs(TaskWatchFlush) && m.due("watch", time.Second) {
		m.runTask(Task{Kind: TaskWatchFlush, Limit: time.Minute, Timeline: m.st.Epoch().Timeline, Unopened: true})
	}
}

// marginOver reports whether every container whose death was seen has had time to end its last process (5.7.d).
func (m *Machine) marginOver() bool {
	for _, p := range m.peers {
		if p.ownEvidence == nil {
			continue
		}
		margin := defaultMargin
		if !p.ownEvidence.HeldTwice {
			margin = largeMargin
		}
		if m.now < p.evidenceAt+margin {
			return false
		}
	}
	return true
}

// unresponsiveReason returns why a running Postgres is unresponsive, if the cause is on this node (PROTOCOL 5.1.e), or "".
func (f *Facts) unresponsiveReason() string {
	seconds := func(d time.Duration) string { return fmt.Sprintf(" for %d s", int(d.Seconds())) }
	switch {
	case f.Mute >= unresponsiveAfter:
		return "postgres runs and has answered nothing" + seconds(f.Mute) + ": `pgquorum doctor` says if the machine is overloaded"
	case f.Hung >= unresponsiveAfter:
		return "the disk has not answered" + seconds(f.Hung)
	case f.Shut >= unresponsiveAfter:
		return "nobody new has been let in" + seconds(f.Shut) + ": the first process of postgres was stopped by a signal or a debugger, or hangs"
	}
	return ""
}

// logUnresponsive logs when Postgres becomes unresponsive, and when it recovers.
func (m *Machine) logUnresponsive() {
	why := m.pg.unresponsiveReason()
	if stuck := why != ""; stuck != m.node.loggedUnresponsive {
		m.node.loggedUnresponsive = stuck
		m.log(stuck, "postgres is stuck", "", cmp.Or(why, "not any more"))
	}
}

// cancelledCommits are commits whose clients cancelled the wait for synchronous replication. Each was reported as committed (PROTOCOL 3.7.a).
type cancelledCommits struct {
	n          int
	by         string        // the last one: who; empty: not known
	at         time.Duration // and when
	end        cluster.LSN   // all of them are before this
	replicated bool          // enough standbys have flushed them
}

// cancelledAdviceTime is how long the status mentions them after they have been replicated.
const cancelledAdviceTime = time.Hour

// update takes the result of a poll. need is how many standbys must have a commit.
func (c *cancelledCommits) update(f Facts, need int, now time.Duration) {
	if f.Cancelled > 0 {
		*c = cancelledCommits{n: c.n + f.Cancelled, by: f.CancelledBy, at: now, end: f.Position.LSN}
	}
	have := 0
	for _, s := range f.Senders {
		if (s.Sync == "quorum" || s.Sync == "sync") && s.Flush >= c.end {
			have++
		}
	}
	if c.replicated = c.replicated || have >= need; c.replicated && now > c.at+cancelledAdviceTime {
		*c = cancelledCommits{}
	}
}

// advice describes them for the status, or returns "" if there are none.
func (c *cancelledCommits) advice(now time.Duration) string {
	if c.n == 0 {
		return ""
	}
	times := fmt.Sprintf("%d times", c.n)
	if c.n == 1 {
		times = "1 time"
	}
	text := fmt.Sprintf("%s a client cancelled its commit while it waited for another node, and was told that it is committed; the last one %s ago",
		times, (now - c.at).Round(time.Second))
	if c.by != "" {
		text += " (" + c.by + ")"
	}
	if c.replicated {
		return text + ". By now other nodes have these commits"
	}
	return text + ". No other node has that commit yet: a failover now would lose it"
}
