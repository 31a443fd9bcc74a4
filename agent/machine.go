// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"time"

	"github.com/pgquorum/pgquorum/agent/internal/statuslog"
	"github.com/pgquorum/pgquorum/cluster"
)

// Options are what a Machine knows about its node from the start.
type Options struct {
	Self    cluster.Incarnation
	Name    cluster.NodeName
	Program cluster.Program
	Boot    cluster.Boot
	Boots   []cluster.Boot // the last boot of this volume that is known to be registered, and all since, up to Boot
	Port    int            // of Postgres, by its configuration
	Trouble string         // a problem for the operator to fix, found before the start
	Advice  string         // advice for the operator, likewise

	// Settings of the node.
	Witness     bool
	Learner     bool
	Priority    int
	LeaseMS     int64         // the lease that the environment asks for; zero: any will do
	Mode        cluster.Mode  // likewise
	Degrade     time.Duration // how long synchronous standbys may be missing before fewer suffice; zero: never
	CommitLimit time.Duration // how long commits may wait without progress before they are terminated; zero: never
	Drain       time.Duration // how long a planned change waits for open transactions; zero: a second
	StopTimeout time.Duration
	StopGuard   time.Duration // how long a planned stop may wait for the other nodes to be healthy
	StopSmart   bool          // a planned stop gives sessions time to end by themselves
	Rejoin      cluster.Rejoin
	Archive     bool // this node keeps WAL for the backups

	KeepSlowPrimary bool // PROTOCOL 26.6 is off

	// What earlier runs have left, and what runs already.
	State      *cluster.State
	Promise    cluster.Epoch
	Floor      cluster.Position
	HasData    bool          // the data directory is complete
	LastServed bool          // this node was the primary and served, and the host has not been rebooted since
	StoppedFor time.Duration // how long before Start a primary was shut down on this data; zero: unknown
	Watchdog   bool          // the watchdog is running
	Start      time.Duration // when the machine is made
}

// Machine is the state machine of one node. Every event goes through Step. It is not safe for concurrent use.
type Machine struct {
	opt      Options
	now      time.Duration
	out      []Action                 // of the current step
	lastDone map[string]time.Duration // see due

	// Raft and the replicated state.
	st         *cluster.State // nil until the formation has been applied
	applied    uint64         // raft's index of st
	term       uint64
	raftLeader cluster.Incarnation
	epochAt    time.Duration // when this node learnt of the epoch
	phaseAt    time.Duration // when this node learnt of the phase or election

	// The latest reports of the shell.
	pg          Facts
	tablespaces TablespacesSeen
	stale       cluster.StaleChecks
	rotation    string // see RotationSeen
	fileTrouble string
	entrance    cluster.Problems // of the last EntranceSeen

	droppedLogLines uint64 // see LogSeen
	gateways        OpenTransactions

	// The state of each job. The package comment maps them to files.
	node        nodeState
	tasks       taskState
	decision    nodeDecision
	peers       peerSet
	promise     promiseState
	lease       primaryLease
	voter       voterState
	watchdog    watchdogState
	doubts      doubtState
	slow        slownessState
	pace        paceState
	timeline    timeline
	leader      leaderState
	status      statusState
	statusLog   statuslog.Tracker
	maintenance maintenanceState
	image       imageState
	space       spaceState
	readOnly    readOnlyState
	slots       slotState
	requests    requestState
	membership  membershipState
	handover    handover
	stop        stopState
	upgrade     upgradeState
	backups     backupState
	restart     restartState
	schedule    scheduleState
	keys        keysState
	scrub       scrubState
	repair      repairState
	speed       speedWatch
	ports       portWatch

	interruptions interruptionState
}

// proposeInterval is how often a proposal is repeated until it has an effect.
const proposeInterval = 300 * time.Millisecond

// New makes the machine of a node.
func New(opt Options) *Machine {
	m := &Machine{
		opt: opt, now: opt.Start, lastDone: map[string]time.Duration{},
		tasks:      taskState{timeouts: map[TaskKind]int{}},
		promise:    promiseState{durable: opt.Promise, inMemory: opt.Promise},
		watchdog:   watchdogState{alive: opt.Watchdog},
		membership: membershipState{mismatches: map[cluster.NodeName]cluster.Mismatch{}},
	}
	m.node.dataDirState = dataDirState{disk: cluster.DiskUnknown, floor: opt.Floor}
	if opt.State != nil {
		m.setState(opt.State)
	}
	return m
}

// Step takes one event and returns what the shell has to do.
func (m *Machine) Step(now time.Duration, e Event) []Action {
	m.now = max(m.now, now)
	m.out = nil
	m.recordActivity(e)
	m.noticeLapse()
	m.handle(e)
	m.advance()
	m.timeline.advance(m.now, m.outageStep())
	m.trackInterruptions()
	m.expireSlowness()
	m.chooseBeat()
	out := m.out
	m.out = nil
	return out
}

// StepAfter is Step for a shell that steps the machine at least at each beat of its Pace. gap is the time since the last
// step.
func (m *Machine) StepAfter(now, gap time.Duration, e Event) []Action {
	late := gap - m.beat()
	if late < StallThreshold-Beat {
		return m.Step(now, e)
	}
	out := m.Step(now, Stalled{For: late})
	return append(out, m.Step(now, e)...)
}

func (m *Machine) handle(e Event) {
	switch e := e.(type) {
	case Tick:
	case Stalled:
		m.onStalled(e.For)
	case Applied:
		m.applied = e.Index
		m.setState(e.State)
		m.logEvents(e.Events)
	case RaftChanged:
		m.onRaftChanged(e)
	case LinkUp:
		m.onLinkUp(e)
	case LinkDown:
		m.onLinkDown(e)
	case Removed:
		m.membership.removed = e.Why
	case Mismatched:
		m.membership.recordMismatch(e)
	case Received:
		m.onReceived(e)
	case Observed:
		m.onObserved(e.PG)
		m.logUnresponsive()
	case Unanswered:
		if m.pg.Running && !m.suspended() {
			m.pg.Mute = m.watched(m.now - e.For)
			m.logUnresponsive()
		}
	case PostgresAbsent:
		if m.pg.Running && m.tasks.foreground == nil { // it exited before the task that started it had finished
			m.onExited(Exited{Why: "postgres is no longer running"})
		}
	case FlushSeen:
		m.sendFlushed(e.Position)
	case SpaceSeen:
		m.onSpaceSeen(e.Space)
	case TablespacesSeen:
		m.onTablespacesSeen(e)
	case RotationSeen:
		m.rotation = e.Unfinished
	case StaleSeen:
		m.stale = e.Checks
	case ScrubSeen:
		m.onScrubSeen(e)
	case EntranceSeen:
		m.entrance = e.Problems
	case PortsSeen:
		m.ports.seen = e
	case LogSeen:
		m.droppedLogLines = e.Dropped
	case FilesSeen:
		m.onFilesSeen(e)
	case Exited:
		m.onExited(e)
	case Killed:
		m.onKillSent(e)
	case PromiseSaved:
		m.promise.durable = max(m.promise.durable, e.Epoch)
	case Done:
		m.onTaskDone(e)
	case Progress:
		m.onProgress(e)
	case OpenTransactions:
		m.gateways = e
	case ArchiveSeen:
		m.backups.archive = e.Archive
	case ArchivedSeen:
		m.backups.walArchive = e
	case BackupSettings:
		m.backups.BackupSettings = e
	case ConfigSeen:
		m.restart.config = e.Status
		m.status.expedite()
	case WallClock:
		m.onWallClock(e)
	case WatchdogChanged:
		m.watchdog.alive = e.Alive
		if e.Alive && m.watchdog.deadline != 0 { // a new watchdog does not know the deadline
			m.emit(Deadline{At: m.watchdog.deadline})
		}
	case Requested:
		m.handleRequest(m.opt.Self, e.Request)
	case StopRequested:
		m.onStopRequested()
	}
}

// advance does what is due after every event. The lease comes first, because nothing else has a deadline.
func (m *Machine) advance() {
	if m.st == nil {
		m.askToJoin()
		return
	}
	m.maintainLease()
	m.registerBoot()
	m.pauseStep()
	m.recoverStep()
	m.membershipStep()
	m.upgradeStep()
	m.checkRollbackCopy()
	m.upgradeFinishStep()
	m.scheduleStep()
	m.keysStep()
	m.restartRequestStep()
	m.restartPrimaryStep()
	m.cloneFullStandby()
	m.repairStep()
	m.speed.step(m)
	m.ports.step(m)
	m.trackReaders()
	m.reconcileNode()
	m.scrubStep()
	m.backupStep()
	m.decideReadOnly()
	m.sendReport() // before the raft leader decides, because its own may be the last one that it needs
	m.decideLeader()
	m.sendStatus()
	m.logStatusChanges()
}

// setState takes the new replicated state and forgets what belonged to the old one.
func (m *Machine) setState(s *cluster.State) {
	old := m.st
	m.st = s
	if old == nil { // this node has just started, and does not know what it granted before (PROTOCOL 4.2)
		m.voter.grants = cluster.RestartedGrantMemory(m.now, defaultLease)
	}
	if !m.voter.joined { // the log up to our Register shows the longest lease that we may have granted before the start
		m.voter.grants.Raise(s.LongestLease())
		m.voter.joined = m.registered()
	}
	if old == nil || old.Phase != s.Phase || old.Election.Index != s.Election.Index {
		m.newPhase()
	}
	if old == nil || old.Epoch().Epoch != s.Epoch().Epoch {
		m.newEpoch()
	}
	if s.Restart != nil && (old == nil || old.Restart == nil || old.Restart.Step != s.Restart.Step) {
		m.restart.stepAt = m.now
	}
	if old != nil && old.NeedsCopy && !s.NeedsCopy { // the primary of a new cluster may serve from now on, so the time of 5.1.f begins here
		m.epochAt = m.now
	}
	if old != nil && m.isPrimary() && newestConfig(old) != newestConfig(s) {
		m.resetLease(max(m.lease.before, m.lease.Ends(old.Voters())))
	}
	if x := m.node.settled; x != nil {
		if d, pending := s.ListedD(); !pending || !x.X.Equal(d) { // the change that was settled may have been reverted meanwhile
			m.node.settled = nil
		}
	}
	if p := s.Member(s.Primary()); p != nil {
		m.peers.dropEvidence(p.Inc, p.Boot)
	}
}

func newestConfig(s *cluster.State) uint64 { return s.Configs[len(s.Configs)-1].Index }

// newPhase begins a phase or an election, and forgets what belonged to the last one.
func (m *Machine) newPhase() {
	m.phaseAt = m.now
	if m.tasks.inForeground(TaskUpgrade) { // the election continued without it
		m.emit(Cancel{ID: m.tasks.foreground.ID})
	}
	if m.electing() && m.tasks.inForeground(TaskClone) && m.outdated() { // this node's data may be needed again, and the clone may hang
		m.emit(Cancel{ID: m.tasks.foreground.ID})
	}
	m.cancelBackground(TaskCheckAlternate)
	m.upgrade.check.expire()
	m.leader.electionProgress = electionProgress{}
	if m.node.upgraded != nil { // what counts now is decided by the next inspection of the data directory
		m.node.requireInspection()
	}
	m.node.electionState = electionState{}
	m.node.upstream.withdraw()
	clear(m.lastDone)
}

// newEpoch begins an epoch, and forgets what belonged to the last one.
func (m *Machine) newEpoch() {
	m.epochAt = m.now
	m.node.epochState = epochState{}
	m.node.hasCheckpoint = m.epoch() == 1 && m.st.Primary() == m.opt.Self && m.st.Member(m.opt.Self) != nil
	m.node.upstream.newEpoch()
	m.resetLease(0)
	m.cancelBackground(TaskWatchFlush)    // it watches the old timeline
	m.cancelBackground(TaskDryRunUpgrade) // the primary that has asked for it does not wait any more
	m.cancelBackground(TaskRestore)
	m.voter.grants.Last = m.now // a lease of the new epoch cannot have lapsed yet
	m.voter.grants.Epoch = m.epoch()
	m.leader.newEpoch()
	m.node.continuity.acceptIfElected(m)
}

func (m *Machine) onRaftChanged(e RaftChanged) {
	if e.Leader == m.opt.Self && m.raftLeader != m.opt.Self {
		m.leader.becomeLeader(m.now)
	}
	m.term, m.raftLeader = e.Term, e.Leader
	m.status.expedite() // the new leader should hear from us at once
	delete(m.lastDone, "register")
}

func (m *Machine) epoch() cluster.Epoch {
	if m.st == nil {
		return 0
	}
	return m.st.Epoch().Epoch
}

func (m *Machine) electing() bool { return m.st.Phase == cluster.PhaseElecting }

func (m *Machine) isPrimary() bool { return m.st.Primary() == m.opt.Self && !m.electing() }

func (m *Machine) isRaftLeader() bool { return m.raftLeader == m.opt.Self }

func (m *Machine) emit(a Action) { m.out = append(m.out, a) }

func (m *Machine) send(to cluster.Incarnation, env cluster.Envelope) {
	if to != 0 && to != m.opt.Self {
		m.emit(Send{To: to, Env: env})
	}
}

func (m *Machine) propose(what string, c cluster.Command) {
	if m.due(what, proposeInterval+m.allowance()/4) {
		m.emit(Propose{Command: c})
	}
}

// due rate-limits a repeated action: it reports whether the interval has passed, and if so starts the next one. A new
// phase resets all intervals.
func (m *Machine) due(what string, every time.Duration) bool {
	if at, ok := m.lastDone[what]; ok && m.now < at+every {
		return false
	}
	m.lastDone[what] = m.now
	return true
}

// dueSince is like due, for an interval that outlasts a change of phase. last is zero if the action never happened.
func (m *Machine) dueSince(last *time.Duration, every time.Duration) bool {
	if *last != 0 && m.now < *last+every {
		return false
	}
	*last = m.now
	return true
}

// heldFor returns how long a condition has held. It records the beginning in since.
func (m *Machine) heldFor(since *time.Duration, holds bool) time.Duration {
	switch {
	case !holds:
		*since = 0
		return 0
	case *since == 0:
		*since = m.now
	}
	return m.now - *since
}
