// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/poll"
)

// SlowBeat replaces Beat on a node that rests or starves (PROTOCOL 5.12). Raft ticks at each beat, so a leader's
// heartbeats must still come well within the ten fast ticks of its followers.
const SlowBeat = 4 * Beat

// While the whole cluster is unused, the raft leader's beat is the pulse of all nodes, so that each link carries one packet
// in each direction (PROTOCOL 5.12).
const (
	PulseBeat  = 8 * Beat
	PulseSlack = Beat / 2 // a follower's own beat comes this long after the pulse was due
)

const (
	idlePollInterval = 200 * time.Millisecond
	restDelay        = 30 * time.Second              // after the last change
	leaderLate       = idleStatusInterval + SlowBeat // a leader's status of this age ends the rest
	starvedDoubt     = time.Second                   // of a node that stalls again and again
	starvedRepeats   = 2
)

// On a resting node whose Postgres is unused (PROTOCOL 5.12).
const (
	unusedDelay               = 5 * time.Second // after the last poll that differed from the one before
	unusedPollInterval        = 4 * SlowBeat
	unusedMaintenanceInterval = 10 * time.Second
)

// How long other work yields the CPU to a new primary and its first clients (PROTOCOL 5.5.b).
const (
	maxYield        = 600 * time.Millisecond // from the beginning of its epoch, until it serves
	yieldToClients  = 200 * time.Millisecond // after that
	yieldPerSession = 5 * time.Millisecond   // and for each that gateways keep: a reload would cost every backend CPU
	maxSessionYield = 2 * time.Second
)

// paceState decides how often the machine is stepped.
type paceState struct {
	changedAt    time.Duration // the last event that began a wait, or step that was not calm
	waitingSince time.Duration // the last such event, or step that found the machine idle
	usedAt       time.Duration // the last sign that anything happens in Postgres
	yieldUntil   time.Duration // see yields
	pulseAt      time.Duration // the last status of the raft leader that was a pulse
	slow, pulse  bool          // as of the last step
	onBeat       bool          // this step is the periodic one
}

// Pace is how fast the shell should run.
type Pace struct {
	Beat  time.Duration // between two ticks of the machine and of raft
	Doubt time.Duration // what to add to timeouts that guess at liveness (PROTOCOL 5.10), in whole slow beats

	// PulseAt is when the last pulse came. When it changes, a beat is due at once, and the next one after Beat and PulseSlack.
	PulseAt time.Duration

	Unused bool // polls of Postgres are rare; when this ends, one is due

	Planned bool // the primary may end its streams on purpose, which is then no error for the log
}

// Pace is the pace after the last step.
func (m *Machine) Pace() Pace {
	return Pace{Beat: m.beat(), Doubt: m.allowance().Truncate(SlowBeat), PulseAt: m.pace.pulseAt, Unused: m.unused(), Planned: streamsEndByPlan(m)}
}

// afterElection is how long the cause of an election explains the end of a stream.
const afterElection = 3 * time.Second

func streamsEndByPlan(m *Machine) bool {
	switch {
	case m.st == nil:
		return false
	case m.electing():
		return m.st.Election.Cause.ByOperator()
	case m.now < m.epochAt+afterElection && m.st.Epoch().Cause != "":
		return m.st.Epoch().Cause.ByOperator()
	}
	p := m.peers.get(m.st.Primary())
	announced := m.present(p) && (p.leaving || p.status.Switchover != "")
	return announced || m.st.Pending != nil || m.stop.begun // a new durability set needs new WAL senders
}

func (m *Machine) beat() time.Duration {
	switch {
	case m.pace.pulse:
		return PulseBeat
	case m.pace.slow:
		return SlowBeat
	}
	return Beat
}

// beatSlack is how early periodic work may be done. Otherwise a slow beat that comes a moment too soon would delay it by
// a whole one. A pulse draws all such work to itself.
func (m *Machine) beatSlack() time.Duration {
	switch {
	case m.pace.pulse && m.pace.onBeat:
		return PulseBeat * 3 / 4
	case m.pace.slow && !m.pace.pulse:
		return Beat / 2
	}
	return 0
}

// chooseBeat is called at the end of a step. A cluster in which anything is late now and then needs every heartbeat, so
// only a long calm slows the beat.
func (m *Machine) chooseBeat() {
	if !m.calm() {
		m.pace.changedAt = m.now
	}
	m.pace.slow = m.now >= m.pace.changedAt+restDelay || m.starving()
	m.pace.pulse = m.unused() && !m.starving() && !slices.ContainsFunc(m.peers, m.needsFasterBeat)
}

// needsFasterBeat reports whether a peer keeps this node off the pulse: its raft may tick fast, or it is the leader and
// the pulse has not come.
func (m *Machine) needsFasterBeat(p *peer) bool {
	if !p.in && !p.out {
		return false
	}
	return p.status == nil || !p.status.Unused || (p.inc == m.raftLeader && m.now >= p.statusAt+PulseBeat+PulseSlack/2)
}

// recordPulse is called before a peer's status is stored. One that follows the last too closely is no pulse: that leader
// still beats faster.
func (m *Machine) recordPulse(p *peer) {
	if p.inc == m.raftLeader && m.pace.pulse && m.now >= p.statusAt+PulseBeat*3/4 {
		m.pace.pulseAt = m.now
	}
}

// calm reports whether nothing is under way, and the lease and the raft leader are on time. Whatever is late shows here
// long before it counts as a fault.
func (m *Machine) calm() bool {
	if !m.Idle() || m.st.Async() || m.st.Lease() < defaultLease || m.st.Restarting() || m.stop.begun || m.handover.phase != handoverNone {
		return false
	}
	late := cluster.RenewEvery(m.st.Lease()) * 3 / 2
	if m.now >= m.voter.grants.Last+late || (m.isPrimary() && m.leaseEnds()-m.now < m.st.Lease()/2) {
		return false
	}
	leader := m.peers.get(m.raftLeader)
	return m.isRaftLeader() || (m.present(leader) && m.now < leader.statusAt+leaderLate)
}

// unused reports whether this node rests and nothing happens in Postgres, so that there is little to look for. Without a
// replicated configuration no event tells of edited files.
func (m *Machine) unused() bool {
	return m.pace.slow && m.now >= m.pace.changedAt+restDelay && m.now >= m.pace.usedAt+unusedDelay &&
		(m.restart.config != nil || m.opt.Witness) && (!m.slots.logicalDecoding || m.slots.dormant)
}

// showsUse reports whether an event shows that anything happens in Postgres.
func (m *Machine) showsUse(e Event) bool {
	switch e := e.(type) {
	case Observed:
		now, was := &e.PG, &m.pg
		return now.Position.LSN != was.Position.LSN || now.Replay != was.Replay || now.Sessions != was.Sessions || now.Paused != was.Paused ||
			!slices.Equal(now.Senders, was.Senders) || max(now.Stuck, now.Hung, now.Shut) > 0
	case Done:
		return e.Err != nil
	case Unanswered, ConfigSeen:
		return true
	}
	return false
}

// yields reports whether work that can wait should, because a change of primary is about to end.
func (m *Machine) yields() bool {
	return m.awaitsNewPrimary() || (m.pace.yieldUntil != 0 && m.now < m.pace.yieldUntil+m.reloadCost())
}

// reloadCost is how long a reload may take, which wakes the backend or spare of every kept session.
func (m *Machine) reloadCost() time.Duration {
	return min(time.Duration(m.gateways.Unprepared)*yieldPerSession, maxSessionYield)
}

// beginYield leaves the next moments to the clients of a new primary.
func (m *Machine) beginYield() { m.pace.yieldUntil = m.now + yieldToClients + slowLogin*m.slow.took }

// awaitsNewPrimary reports whether a node was elected a moment ago, is linked, and does not serve yet.
func (m *Machine) awaitsNewPrimary() bool {
	if m.st == nil || m.electing() || m.st.Epoch().Elected.Timeline == 0 || m.now > m.epochAt+maxYield+m.doubt()+slowPromotion/2*m.slow.took {
		return false
	}
	if m.isPrimary() {
		return !m.node.serving && m.node.promoteTried
	}
	p := m.peers.get(m.st.Primary())
	return p != nil && p.linked() && p.status != nil && !m.otherServes()
}

// starving reports whether this node gets so little CPU that its own periodic work would crowd out Postgres.
func (m *Machine) starving() bool {
	return m.slow.took != 0 || (m.doubts.repeats >= starvedRepeats && m.doubt() >= starvedDoubt)
}

// recordActivity is called before an event is handled.
func (m *Machine) recordActivity(e Event) {
	tick, _ := e.(Tick)
	m.pace.onBeat = tick.Beat
	if m.awaitsNewPrimary() { // this event may end that
		m.beginYield()
	}
	if m.showsUse(e) {
		m.pace.usedAt = m.now
	}
	if m.beginsWait(e) {
		m.pace.changedAt, m.pace.waitingSince = m.now, m.now
	} else if m.Idle() {
		m.pace.waitingSince = m.now
	}
}

// Idle reports whether the machine is idle: it waits for nothing that should happen within milliseconds.
func (m *Machine) Idle() bool {
	if m.st == nil || m.tasks.foreground != nil || m.electing() || m.st.Phase != cluster.PhasePromoted {
		return false
	}
	if m.isPrimary() {
		return m.node.serving && m.st.Pending == nil
	}
	p := m.peers.get(m.st.Primary())
	return (m.opt.Witness || (m.following() && m.pg.Streaming)) && p != nil && p.linked() && p.status != nil && p.status.Serving
}

// beginsWait reports whether the next step of a change may follow an event within milliseconds.
func (m *Machine) beginsWait(e Event) bool {
	switch e := e.(type) {
	case Applied, RaftChanged, LinkUp, LinkDown, Exited, PromiseSaved, Requested, StopRequested:
		return true
	case Done:
		return m.tasks.foreground != nil && m.tasks.foreground.ID == e.ID
	}
	return false
}

// NextTick reports whether the machine needs a Tick before the next beat, and when, if nothing happens until then. The
// longer it has waited, the fewer it needs (PROTOCOL 5.11).
func (m *Machine) NextTick() (bool, time.Duration) {
	after := poll.Interval(BusyTick, m.now-m.pace.waitingSince)
	return !m.Idle() && after < m.beat(), after
}

// PollInterval reports whether Postgres should be polled, and at what interval.
func (m *Machine) PollInterval() (bool, time.Duration) {
	switch {
	case !m.pg.Running || m.suspended():
		return false, 0
	case m.unused():
		return true, unusedPollInterval
	case m.Idle() || m.starving():
		return true, idlePollInterval + m.allowance()/8
	}
	return true, min(poll.Interval(Beat, m.now-m.pace.waitingSince).Truncate(Beat), idlePollInterval)
}
