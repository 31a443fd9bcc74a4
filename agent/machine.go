// SPDX-License-Identifier: Apache-2.0

package agent

// A node has to react to raft, its peers, Postgres, operators and the clock, in any order and with any of them failing.
// To keep that testable, all of it goes through one function without I/O: Step takes an event, and returns actions.
//
// A step has two halves. First, handle records what the event says. Then advance gives each job a turn, in which it
// looks at the whole state and does what is due. Most jobs do not care which event came last, so a lost message or a
// failed task needs no handling of its own: a later step finds the same thing undone, and tries again.
//
// What a node knew in one epoch or phase, such as an election, may be wrong in the next, so this file also resets that.

import (
	"time"

	"github.com/pgquorum/pgquorum/agent/statuslog"
	"github.com/pgquorum/pgquorum/cluster"
)

// Options are what a Machine knows about its node from the start.
type Options struct {
	Self    cluster.Incarnation // also its id in raft
	Name    cluster.NodeName
	Program cluster.Program
	Boot    cluster.Boot
	Boots   []cluster.Boot // the last boot of this volume that is known to be registered, and all since, up to Boot
	Port    int            // of Postgres, by its configuration; the machine corrects it by what tasks report

	// Found before the start, in words for the operator.
	Ephemeral      string // why the volume will not last
	RestoreIgnored string // why PGQUORUM_RESTORE has no effect

	// Settings of the node.
	Witness     bool            // it only votes, and has no Postgres
	Learner     bool            // it is a read replica, which never votes or wins
	Priority    int             // breaks ties in an election; zero: it never wins
	LeaseMS     int64           // the lease that the environment asks for; zero: any will do
	Mode        cluster.Mode    // likewise
	Degrade     cluster.Degrade // when the primary of a pair goes on alone
	CommitLimit time.Duration   // how long commits may wait without progress before they are terminated; zero: never
	Drain       time.Duration   // how long a planned change waits for open transactions; zero: a second
	StopTimeout time.Duration   // how long a planned stop may take, unless it still advances
	StopGuard   time.Duration   // how long a planned stop may wait for the other nodes to be healthy
	StopSmart   bool            // a planned stop gives sessions time to end by themselves
	Rejoin      cluster.Rejoin  // whether it may be rewound or cloned
	Archive     bool            // this node keeps WAL for the backups
	InPlace     bool            // the node runs in the place of a single server: see inplace.go

	KeepSlowPrimary bool // a primary with a slow disk or network does not hand over (PROTOCOL 26.6)

	// What earlier runs have left, and what runs already.
	State      *cluster.State   // nil: it comes with the first Applied
	Promise    cluster.Epoch    // the node helps no older epoch than this
	Floor      cluster.Position // how much WAL it must have before its position counts (PROTOCOL 8.4)
	HasData    bool             // the data directory is complete
	LastServed bool             // this node was the primary and served, and the host has not been rebooted since
	StoppedFor time.Duration    // how long before Start a primary was shut down on this data; zero: unknown
	Watchdog   bool             // the watchdog is running
	Start      time.Duration    // when the machine is made
}

// Machine is the state machine of one node. Every event goes through Step. It is not safe for concurrent use.
type Machine struct {
	core
	out      []Action                 // what the current step has emitted so far
	lastDone map[string]time.Duration // when each repeated action was last taken in this phase: see tryRepeat

	// The latest reports of the shell.
	gateways        OpenTransactions
	tablespaces     TablespacesSeen
	stale           cluster.StaleChecks // of the last StaleSeen
	rotation        string              // of the last RotationSeen
	fileTrouble     string              // of the last FilesSeen, in words
	entrance        cluster.Problems    // of the last EntranceSeen
	droppedLogLines uint64              // of the last LogSeen

	// The state that Machine's own methods share. The package comment maps it to files.
	node        nodeState
	decision    nodeDecision
	promise     promiseState
	lease       primaryLease
	voter       voterState
	watchdog    watchdogState
	doubts      doubtState
	attendance  attendance
	slow        slownessState
	pace        paceState
	timeline    timeline
	leader      leaderState
	campaign    firstCampaign
	status      statusState
	statusLog   statuslog.Tracker
	maintenance maintenanceState
	space       spaceState
	readOnly    readOnlyState
	slots       slotState
	requests    requestState
	handover    handover
	stop        stopState
	upgrade     upgradeState
	scrub       scrubState
	repair      repairState

	// The jobs that own their state: see host.go.
	backups       backupJob
	schedule      scheduleJob
	keys          keysJob
	restart       restartJob
	image         imageJob
	membership    membershipJob
	pause         pauseJob
	recovery      recoverJob
	speed         speedJob
	ports         portJob
	outage        outageJob
	interruptions interruptionJob
}

// proposeInterval is how often a proposal is repeated until it has an effect.
const proposeInterval = 300 * time.Millisecond

// New makes the machine of a node.
func New(opt Options) *Machine {
	if opt.InPlace { // nobody else relies on its promise, and no timeout would open the election (PROTOCOL 27.4)
		opt.Promise = 0
	}
	m := &Machine{
		opt: opt, now: opt.Start, lastDone: map[string]time.Duration{},
		tasks:    taskState{timeouts: map[TaskKind]int{}},
		promise:  promiseState{durable: opt.Promise, inMemory: opt.Promise},
		watchdog: watchdogState{alive: opt.Watchdog},

		attendance: attendance{},
	}
	m.connectJobs()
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

	// These two need the state as it was before the event.
	m.recordActivity(e)
	m.noticeLapse()

	m.handle(e)
	m.advance()

	// These observe what the step has led to.
	m.timeline.advance(m.now, m.outageStep())
	m.interruptions.track()
	m.expireSlowness()
	m.chooseBeat()

	out := m.out
	m.out = nil
	return out
}

// StepAfter is Step for a shell that steps the machine at least at each beat of its Pace. gap is the time since the last
// step. If that is much more than a beat, this process did not run, and the machine learns of that before the event.
func (m *Machine) StepAfter(now, gap time.Duration, e Event) []Action {
	late := gap - m.beat()
	if late < StallThreshold-Beat {
		return m.Step(now, e)
	}
	out := m.Step(now, Stalled{For: late})
	return append(out, m.Step(now, e)...)
}

// handle records an event, or passes it to its job.
func (m *Machine) handle(e Event) {
	switch e := e.(type) {
	case Tick: // only time has passed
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
			m.pg.Hung = max(m.pg.Hung, m.watched(m.now-e.Hung))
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
	case SessionsEnded:
		m.interruptions.onSessionsEnded(e.Cause)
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
		m.schedule.onWallClock(e)
	case WatchdogChanged:
		m.onWatchdogChanged(e)
	case Requested:
		m.handleRequest(m.opt.Self, e.Request)
	case StopRequested:
		m.onStopRequested()
	}
}

// advance gives each job its turn, after every event. The lease comes first, because nothing else has a deadline. The
// status comes at the end, so that it shows what the others have done.
func (m *Machine) advance() {
	if m.st == nil {
		m.membership.askToJoin()
		return
	}
	m.maintainLease()
	if m.attendance.observe(&m.core, m.silenceSince) {
		m.status.expedite()
	}
	if m.campaign.takeTurn(&m.core) {
		m.emit(ForgetLeader{Campaign: true})
	}
	m.membership.registerBoot()
	m.pause.step()
	m.recovery.step()
	m.membership.step()
	m.upgradeStep()
	m.checkRollbackCopy()
	m.upgradeFinishStep()
	m.schedule.step()
	m.keys.step()
	m.restart.requestStep()
	m.restart.primaryStep()
	m.cloneFullStandby()
	m.repairStep()
	m.speed.step()
	m.ports.step()
	m.trackReaders()
	m.reconcileNode()
	m.scrubStep()
	m.backups.step()
	m.decideReadOnly()
	m.sendReport() // before the raft leader decides, because its own may be the last one that it needs
	m.decideLeader()
	m.sendStatus()
	m.logStatusChanges()
}

// setState takes the new replicated state and forgets what belonged to the old one. It compares the two and does not go
// by raft's entries, because a snapshot can skip any number of those.
func (m *Machine) setState(s *cluster.State) {
	old := m.st
	m.st = s
	isFirst := old == nil
	m.assumeEarlierGrants(isFirst)
	if isFirst || old.Phase != s.Phase || old.Election.Index != s.Election.Index {
		m.newPhase()
	}
	if isFirst || old.Epoch().Epoch != s.Epoch().Epoch {
		m.newEpoch()
	}
	m.restart.onNewState(old)
	// The primary of a new cluster admits no clients until its data has a second copy. The time in which it has to serve
	// or be replaced counts from then (PROTOCOL 5.1.f).
	if !isFirst && old.NeedsCopy && !s.NeedsCopy {
		m.epochAt = m.now
	}
	// New voters have to grant the lease again. That of the previous ones counts until then (PROTOCOL 4.6.a).
	if !isFirst && m.isPrimary() && newestConfig(old) != newestConfig(s) {
		m.resetLease(max(m.lease.before, m.lease.Ends(old.Voters())))
	}
	if !isFirst {
		m.expediteMembership(old)
	}
	// The change of durability that Postgres has carried out may have been committed by now, or reverted.
	if settled := m.node.settled; settled != nil {
		if d, pending := s.ListedD(); !pending || !settled.X.Equal(d) {
			m.node.settled = nil
		}
	}
	if primary := s.Member(s.Primary()); primary != nil {
		m.peers.dropEvidence(primary.Inc, primary.Boot)
	}
}

// expediteMembership lets the next step of a change of members follow at once when raft has applied one. The intervals between
// proposals are for those that may be lost.
func (m *Machine) expediteMembership(old *cluster.State) {
	membersChanged := len(old.Members) != len(m.st.Members) || newestConfig(old) != newestConfig(m.st)
	isConfirmed := !old.VotersConfirmed() && m.st.VotersConfirmed()
	isSettled := old.Pending != nil && m.st.Pending == nil
	if membersChanged {
		delete(m.lastDone, "conf")
		delete(m.lastDone, "confirm_voters")
	}
	if membersChanged || isConfirmed || isSettled {
		delete(m.lastDone, "membership")
	}
}

// newestConfig identifies the present set of voters, by the raft index at which it began.
func newestConfig(s *cluster.State) uint64 { return s.Configs[len(s.Configs)-1].Index }

// newPhase begins a phase or an election, and forgets what belonged to the last one.
func (m *Machine) newPhase() {
	m.phaseAt = m.now
	if m.tasks.inForeground(TaskUpgrade) { // the election continued without it
		m.emit(Cancel{ID: m.tasks.foreground.ID})
	}
	// In an election, data from before an upgrade or restore may be needed again. The clone that was to replace it may
	// hang, since its source may be gone (PROTOCOL 20.14).
	if m.electing() && m.tasks.inForeground(TaskClone) && m.outdated() {
		m.emit(Cancel{ID: m.tasks.foreground.ID})
	}
	m.cancelBackground(TaskCheckAlternate) // the rollback copy is read again for each election
	m.upgrade.check.expire()
	m.leader.electionProgress = electionProgress{}
	// This node has made or received upgraded data in the election that has ended, and that data may have lost.
	if m.node.upgraded != nil { // what counts now is decided by the next inspection of the data directory
		m.node.requireInspection()
	}
	m.node.electionState = electionState{}
	m.node.upstream.withdraw()
	clear(m.lastDone) // nothing in the new phase waits for an interval of the old one
}

// newEpoch begins an epoch, and forgets what belonged to the last one.
func (m *Machine) newEpoch() {
	m.epochAt = m.now
	m.node.epochState = epochState{}
	m.image.newEpoch()
	m.speed.newEpoch()
	m.ports.newEpoch()
	// The first epoch begins without a promotion, so its primary needs no checkpoint to be the source of a clone.
	m.node.hasCheckpoint = m.epoch() == 1 && m.st.Primary() == m.opt.Self && m.st.Member(m.opt.Self) != nil
	m.node.upstream.newEpoch()
	m.resetLease(0)
	m.cancelBackground(TaskWatchFlush)    // it watches the old timeline
	m.cancelBackground(TaskDryRunUpgrade) // the primary that has asked for it does not wait any more
	m.cancelBackground(TaskRestore)       // likewise
	m.voter.grants.Last = m.now           // a lease of the new epoch cannot have lapsed yet
	m.voter.grants.Epoch = m.epoch()
	m.leader.newEpoch()
	m.node.continuity.acceptIfElected(m)
}

// onRaftChanged records raft's term and leader.
func (m *Machine) onRaftChanged(e RaftChanged) {
	if e.Leader == m.opt.Self && m.raftLeader != m.opt.Self {
		m.leader.becomeLeader(m.now)
	}
	m.term, m.raftLeader = e.Term, e.Leader
	m.status.expedite()            // the new leader should hear from us at once
	delete(m.lastDone, "register") // a proposal to the old one may be lost
}

// emit adds an action to the result of the current step.
func (m *Machine) emit(a Action) { m.out = append(m.out, a) }

// send sends a message to a peer. One to nobody or to this node is dropped, so a caller handles its own case itself.
func (m *Machine) send(to cluster.Incarnation, env cluster.Envelope) {
	if to != 0 && to != m.opt.Self {
		m.emit(Send{To: to, Env: env})
	}
}

// propose proposes a command to raft, unless one under the same name was proposed a moment ago. Proposals can get lost,
// so a job calls this at every step until the state shows the effect.
func (m *Machine) propose(what string, c cluster.Command) {
	if m.tryRepeat(what, proposeInterval+m.allowance()/4) {
		m.emit(Propose{Command: c})
	}
}

// tryRepeat limits how often an action is repeated. If the interval since the last time has passed, it records that the
// action is taken now, and returns true. So it has to be the last test before the action: one that failed after it
// would waste the interval. A new phase resets all intervals.
func (m *Machine) tryRepeat(what string, every time.Duration) bool {
	if at, ok := m.lastDone[what]; ok && m.now < at+every {
		return false
	}
	m.lastDone[what] = m.now
	return true
}
