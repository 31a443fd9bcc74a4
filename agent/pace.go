// SPDX-License-Identifier: Apache-2.0

package agent

// A failover needs a machine that is stepped every few milliseconds, but a cluster that does nothing should cost almost
// no CPU and few packets. So the machine tells its shell how often to step it, to tick raft and to poll Postgres. The
// periodic tick is the beat. A node slows down in stages, and a sign of change ends them (PROTOCOL 5.11, 5.12):
//
//	busy     It waits for the next step of a change. It gets extra ticks between the beats: see NextTick.
//	idle     It waits for nothing. It is stepped at each Beat.
//	resting  Nothing has changed or been late for restDelay. It is stepped at each SlowBeat.
//	unused   It rests, and nothing happens in Postgres. Polls and maintenance become rare.
//	pulse    All linked nodes are unused. They wake together, at each PulseBeat of the raft leader.
//
// A node that is starving for CPU uses SlowBeat too. This file also decides when work that can wait yields the CPU to a
// new primary.

import (
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/poll"
)

// SlowBeat replaces Beat on a node that rests or starves (PROTOCOL 5.12). Raft ticks at each beat, so a leader's
// heartbeats must still come well within the ten fast ticks of its followers.
const SlowBeat = 4 * Beat

// While the whole cluster is unused, the raft leader's beat is the pulse of all nodes, so that each link carries one
// packet in each direction (PROTOCOL 5.12).
const (
	PulseBeat  = 8 * Beat
	PulseSlack = Beat / 2 // a follower's own beat comes this long after the pulse was due
)

const (
	idlePollInterval = 200 * time.Millisecond
	restDelay        = 30 * time.Second              // after the last change
	leaderLate       = idleStatusInterval + SlowBeat // a leader's status of this age ends the rest
)

// A node is starving if it has stalled this many times more in close succession, and has this much doubt (doubt.go).
const (
	starvedRepeats = 2
	starvedDoubt   = time.Second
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
	changedAt    time.Duration // the last event that began a wait, or step that was not calm; resting counts from it
	waitingSince time.Duration // when the present wait began; it moves on with each event while the machine is idle
	usedAt       time.Duration // the last sign that anything happens in Postgres
	yieldUntil   time.Duration // when the yield to a new primary's clients ends, less reloadCost; zero: there was none
	pulseAt      time.Duration // when the last status of the raft leader came that was a pulse

	slow   bool // the last step found this node resting or starving
	pulse  bool // the last step found it on the pulse; then slow is set too
	onBeat bool // the event of this step is the periodic tick
}

// Pace is how fast the shell should run.
type Pace struct {
	Beat  time.Duration // between two ticks of the machine and of raft
	Doubt time.Duration // what to add to timeouts that guess at liveness (PROTOCOL 5.10), in whole slow beats

	// PulseAt is when the last pulse came. When it changes, a beat is due at once, and the next one after Beat and
	// PulseSlack.
	PulseAt time.Duration

	Unused bool // polls of Postgres are rare; when this ends, one is due

	Planned bool // the primary may end its streams on purpose, which is then no error for the log
}

// Pace is the pace after the last step.
func (m *Machine) Pace() Pace {
	return Pace{
		Beat:    m.beat(),
		Doubt:   m.allowance().Truncate(SlowBeat),
		PulseAt: m.pace.pulseAt,
		Unused:  m.unused(),
		Planned: streamsEndByPlan(m),
	}
}

// afterElection is how long the cause of an election explains the end of a stream.
const afterElection = 3 * time.Second

// streamsEndByPlan reports whether the end of a replication stream would now be part of a planned change.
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
	primaryHandsOver := m.present(p) && (p.leaving || p.status.Switchover != "")
	durabilityChanges := m.st.Pending != nil // a new durability set needs new WAL senders
	return primaryHandsOver || durabilityChanges || m.stop.begun
}

// beat is the time between two periodic ticks, as the last step has chosen it.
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
// a whole one. On the pulse, all work that would soon be due is done at the beat, so that its messages leave together.
func (m *Machine) beatSlack() time.Duration {
	switch {
	case m.pace.pulse && m.pace.onBeat:
		return PulseBeat * 3 / 4
	case m.pace.slow && !m.pace.pulse:
		return Beat / 2
	}
	return 0
}

// recordActivity notes what an event means for the pace. It is called before the event is handled.
func (m *Machine) recordActivity(e Event) {
	tick, _ := e.(Tick)
	m.pace.onBeat = tick.Beat
	if m.awaitsNewPrimary() { // this event may show that it serves, and then its clients come next
		m.beginYield()
	}
	if m.showsUse(e) {
		m.pace.usedAt = m.now
	}
	switch {
	case m.beginsWait(e):
		m.pace.changedAt = m.now
		m.pace.waitingSince = m.now
	case m.Idle():
		m.pace.waitingSince = m.now
	}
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

// showsUse reports whether an event shows that anything happens in Postgres.
func (m *Machine) showsUse(e Event) bool {
	switch e := e.(type) {
	case Observed:
		return pollShowsUse(&m.pg, &e.PG)
	case Done:
		return e.Err != nil
	case Unanswered, ConfigSeen:
		return true
	}
	return false
}

// pollShowsUse reports whether a poll of Postgres differs from the one before, or finds that something hangs.
func pollShowsUse(was, now *Facts) bool {
	walMoved := now.Position.LSN != was.Position.LSN
	replayChanged := now.Replay != was.Replay || now.Paused != was.Paused
	connectionsChanged := now.Sessions != was.Sessions || !slices.Equal(now.Senders, was.Senders)
	if walMoved || replayChanged || connectionsChanged {
		return true
	}
	return max(now.Stuck, now.Hung, now.Shut) > 0
}

// chooseBeat is called at the end of a step. A cluster in which anything is late now and then needs every heartbeat, so
// only a long calm slows the beat.
func (m *Machine) chooseBeat() {
	if !m.calm() {
		m.pace.changedAt = m.now
	}
	m.pace.slow = m.resting() || m.starving()
	m.pace.pulse = m.unused() && !m.starving() && !slices.ContainsFunc(m.peers, m.needsFasterBeat)
}

// Idle reports whether the machine is idle: it waits for nothing that should happen within milliseconds.
func (m *Machine) Idle() bool {
	if m.st == nil || m.tasks.foreground != nil || m.st.Phase != cluster.PhasePromoted {
		return false
	}
	if m.isPrimary() {
		return m.node.serving && m.st.Pending == nil
	}
	primary := m.peers.get(m.st.Primary())
	if primary == nil || !primary.linked() || primary.status == nil {
		return false
	}
	streams := m.following() && m.pg.Streaming
	return primary.status.Serving && (streams || m.opt.Witness)
}

// calm reports whether nothing is under way, and the lease and the raft leader are on time. Whatever is late shows here
// long before it counts as a fault.
func (m *Machine) calm() bool {
	if !m.Idle() {
		return false
	}
	// In async mode, the primary's statuses tell how much a failover would lose. A short lease needs frequent renewals.
	neverRests := m.st.Async() || m.st.Lease() < defaultLease
	plannedChange := m.st.Restarting() || m.stop.begun || m.handover.phase != handoverNone
	if neverRests || plannedChange || m.leaseIsLate() {
		return false
	}
	if m.isRaftLeader() {
		return true
	}
	leader := m.peers.get(m.raftLeader)
	return m.present(leader) && m.now < leader.statusAt+leaderLate
}

// leaseIsLate reports whether this node has missed a request for renewal or, as the primary, has used half its lease.
func (m *Machine) leaseIsLate() bool {
	length := m.st.Lease()
	renewalMissed := m.now >= m.voter.grants.Last+cluster.RenewEvery(length)*3/2
	return renewalMissed || (m.isPrimary() && m.leaseEnds()-m.now < length/2)
}

// resting reports whether this node has been calm for a long time.
func (m *Machine) resting() bool { return m.now >= m.pace.changedAt+restDelay }

// unused reports whether this node rests and nothing happens in Postgres, so that there is little to look for.
func (m *Machine) unused() bool {
	quiet := m.pace.slow && m.resting() && m.now >= m.pace.usedAt+unusedDelay
	// Without a replicated configuration, no event tells of edited files. Only maintenance would find them.
	hearsOfEdits := m.restart.config != nil || m.opt.Witness
	// Nor does a poll show what happens to logical slots, unless there is none and the first one would write WAL.
	mayHaveLogicalSlots := m.slots.logicalDecoding && !m.slots.dormant
	return quiet && hearsOfEdits && !mayHaveLogicalSlots
}

// starving reports whether this node gets so little CPU that its own periodic work would crowd out Postgres.
func (m *Machine) starving() bool {
	// The fence, which disconnects a standby from the old primary, is timed as a sample of Postgres' speed.
	fenceWasSlow := m.slow.took != 0
	keepsStalling := m.doubts.repeats >= starvedRepeats && m.doubt() >= starvedDoubt
	return fenceWasSlow || keepsStalling
}

// needsFasterBeat reports whether a peer keeps this node off the pulse: its raft may tick fast, or it is the leader and
// the pulse has not come.
func (m *Machine) needsFasterBeat(p *peer) bool {
	if !p.in && !p.out { // no link in either direction
		return false
	}
	mayTickFast := p.status == nil || !p.status.Unused
	pulseMissed := p.inc == m.raftLeader && m.now >= p.statusAt+PulseBeat+PulseSlack/2
	return mayTickFast || pulseMissed
}

// recordPulse takes a status of the raft leader as the pulse. It is called before that status is stored. One that
// follows the last too closely is no pulse: that leader still beats faster.
func (m *Machine) recordPulse(p *peer) {
	if p.inc == m.raftLeader && m.pace.pulse && m.now >= p.statusAt+PulseBeat*3/4 {
		m.pace.pulseAt = m.now
	}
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
	case m.backups.awaitsPoll(), m.awaitsNewSender():
		return true, Beat
	case m.unused():
		return true, unusedPollInterval
	case m.Idle() || m.starving():
		return true, idlePollInterval + m.allowance()/8
	}
	// During a change, polls begin at each beat, and thin out as the wait lasts.
	interval := poll.Interval(Beat, m.now-m.pace.waitingSince).Truncate(Beat)
	return true, min(interval, idlePollInterval)
}

// awaitsNewSender reports whether this primary expects the WAL sender of a node outside the durability set. That node advances
// only when a poll here has seen it stream (PROTOCOL 9.6).
func (m *Machine) awaitsNewSender() bool {
	if !m.node.serving || m.starving() {
		return false
	}
	return slices.ContainsFunc(m.peers, func(p *peer) bool {
		mb := m.st.Member(p.inc)
		if mb == nil || mb.Learner || m.st.InSets(p.inc) || !m.present(p) {
			return false
		}
		isAboutToStream := p.status.Streaming || p.status.Task == string(TaskStartStandby)
		isItsSender := func(s cluster.Sender) bool {
			return s.State == "streaming" && s.App == cluster.SyncName(mb.Name, mb.Inc, m.epoch())
		}
		hasSender := slices.ContainsFunc(m.pg.Senders, isItsSender)
		return isAboutToStream && !hasSender
	})
}

// yields reports whether work that can wait should do so, because a new primary is about to serve or has just begun.
func (m *Machine) yields() bool {
	if m.awaitsNewPrimary() {
		return true
	}
	return m.pace.yieldUntil != 0 && m.now < m.pace.yieldUntil+m.reloadCost()
}

// reloadCost is how long a reload of Postgres' configuration may take. It wakes the backend of every session that the
// gateways keep, or the spare login that they have made for it.
func (m *Machine) reloadCost() time.Duration {
	return min(time.Duration(m.gateways.Unprepared)*yieldPerSession, maxSessionYield)
}

// beginYield leaves the next moments to the clients of a new primary. On a slow machine their logins take longer.
func (m *Machine) beginYield() { m.pace.yieldUntil = m.now + yieldToClients + slowLogin*m.slow.took }

// awaitsNewPrimary reports whether a node was elected a moment ago, is linked, and does not serve yet.
func (m *Machine) awaitsNewPrimary() bool {
	if m.st == nil || m.electing() {
		return false
	}
	wasElected := m.st.Epoch().Elected.Timeline != 0 // the first epoch begins without an election
	waitEnds := m.epochAt + maxYield + m.doubt() + slowPromotion/2*m.slow.took
	if !wasElected || m.now > waitEnds {
		return false
	}
	if m.isPrimary() {
		return m.node.promoteTried && !m.node.serving
	}
	primary := m.peers.get(m.st.Primary())
	isHeard := primary != nil && primary.linked() && primary.status != nil
	return isHeard && !m.otherServes()
}
