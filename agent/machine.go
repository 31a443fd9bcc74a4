// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"cmp"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/agent/statuslog"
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
	Degrade     time.Duration // how long synchronous standbys may be missing before fewer suffice; zero: never
	CommitLimit time.Duration // how long commits may wait without progress before they are terminated; zero: never
	StopTimeout time.Duration
	StopGuard   time.Duration // how long a planned stop may wait for the other nodes to be healthy
	StopSmart   bool          // a planned stop gives sessions time to end by themselves
	Rejoin      cluster.Rejoin
	Archive     bool // this node keeps WAL for the backups

	// What earlier runs have left, and what runs already.
	State      *cluster.State
	Promise    cluster.Epoch
	Floor      cluster.Position
	HasData    bool          // the data directory is complete
	LastServed bool          // this node was the primary and served, and the host has not been rebooted since
	Watchdog   bool          // the watchdog is running
	Start      time.Duration // when the machine is made
}

// Times of the machine.
const (
	statusInterval      = 100 * time.Millisecond
	statusSlack         = 5 * time.Millisecond   // a status may go out so much early: ticks are not exact
	idleStatusInterval  = 400 * time.Millisecond // at rest, for peers that do not lead
	proposeInterval     = 300 * time.Millisecond // a proposal is repeated until it has an effect
	minAttachInterval   = 6 * time.Millisecond   // the first questions to an upstream
	maxAttachInterval   = 500 * time.Millisecond // the later ones
	attachTimeout       = 400 * time.Millisecond // an answer that takes longer counts as lost
	maintenanceInterval = time.Second
	copyTimeout         = 7 * 24 * time.Hour     // for all data to be restored, copied or rewound, or all WAL to be replayed
	maxRewindAttempts   = 20                     // while the source has no connection left, before a copy is made of another node
	minSilenceTimeout   = 300 * time.Millisecond // how long an order may bring no WAL (5.5.c)
	maxSilenceTimeout   = 10 * time.Second       // the same after several such orders
	unresponsiveAfter   = 2 * time.Second        // how long Postgres, or its disk, may answer nothing before an operator is told
	minRetryDelay       = 200 * time.Millisecond // the wait after a failed task
	maxRetryDelay       = 10 * time.Second       // the same after several
	maxStartDelay       = 500 * time.Millisecond // how long a start waits for another node's promotion
	defaultLease        = 2 * time.Second
	defaultMargin       = 20 * time.Millisecond  // 5.7.d
	largeMargin         = 150 * time.Millisecond // the same if only PID 1 of the dead node held the link, and not its watchdog too
)

// Machine is one node. Step is its only entrance. It must not be used by several goroutines.
type Machine struct {
	opt Options
	now time.Duration
	out []Action

	// Raft and the replicated state.
	st         *cluster.State // nil until the formation has been applied
	applied    uint64         // raft's index of st
	term       uint64
	raftLeader cluster.Incarnation
	epochAt    time.Duration // when this node learnt of the epoch
	phaseAt    time.Duration // when this node learnt of the phase or election

	// Promises and leases (PROTOCOL 4).
	promise          cluster.Epoch // the durable one
	promiseNow       cluster.Epoch // the one in memory, which stops grants at once
	grants           cluster.GrantMemory
	joined           bool // this boot has been registered, so grants remembers every grant from now on
	lease            primaryLease
	deadline         time.Duration // what the watchdog was told
	openTransactions int           // transactions of sessions that gateways keep
	archive          cluster.Archive
	walArchive       ArchivedSeen
	altered          []string // see cluster.Status
	backups          backupState
	watchdog         bool // it is alive

	pg          Facts
	node        nodeState
	leader      leaderState
	peers       []*peer // sorted by incarnation
	space       spaceState
	readOnly    readOnlyState
	image       imageState
	tablespaces TablespacesSeen // the last report
	slots       slotState
	switchover  switchoverState
	stop        stopState
	pauses      []*pendingRequest
	names       []*pendingRequest
	recovery    *pendingRequest // it waits until this node knows which commits it has
	passed      []forwardedRequest
	upgrades    upgradeAttempt
	rehearsal   cluster.Response // the last one here: the answer may have been lost
	finishing   *pendingRequest  // until the data from before an upgrade may go
	removed     string           // what the others say, if this volume was a member's that has left
	apart       map[cluster.NodeName]cluster.Mismatch

	task     *runningTask   // the one that may change Postgres
	side     []*runningTask // tasks beside it, and cancelled ones that have not ended yet
	idSeq    uint64
	note     string // progress of task
	killSent bool   // task is a TaskKill that has killed everything and waits until it is gone

	statusAt  time.Duration            // the last status; zero: the next one goes out at once
	toldAllAt time.Duration            // the last status that went to every peer
	restful   bool                     // the last status was of a node at rest
	houseAt   time.Duration            // the last TaskKeepHouse
	lastDone  map[string]time.Duration // when what due repeats was done last
	decision  cluster.NodeOutcome      // of the node's table, by rule
	rule      cluster.RuleID
	leadRule  cluster.RuleID // of the leader's tables
	leadWhy   string
	story     statuslog.Story
}

// New makes the machine of a node.
func New(opt Options) *Machine {
	m := &Machine{
		opt: opt, now: opt.Start, promise: opt.Promise, promiseNow: opt.Promise, watchdog: opt.Watchdog,
		lastDone: map[string]time.Duration{}, apart: map[cluster.NodeName]cluster.Mismatch{},
	}
	m.node = nodeState{disk: cluster.DiskUnknown, floor: opt.Floor}
	if opt.State != nil {
		m.setState(opt.State)
	}
	return m
}

// Step takes one event and returns what the shell has to do.
func (m *Machine) Step(now time.Duration, e Event) []Action {
	m.now = max(m.now, now)
	m.out = nil
	m.handle(e)
	m.advance()
	out := m.out
	m.out = nil
	return out
}

func (m *Machine) handle(e Event) {
	switch e := e.(type) {
	case Tick:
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
		m.removed = e.Why
	case Mismatched:
		m.apart = maps.Clone(m.apart) // a View may have it
		m.apart[e.Name] = e.Mismatch
	case Received:
		m.onReceived(e)
	case Observed:
		m.onObserved(e.PG)
		m.logUnresponsive()
	case Unanswered:
		if m.pg.Running {
			m.pg.Mute = e.For
			m.logUnresponsive()
		}
	case Absent:
		if m.pg.Running && m.task == nil { // its end came before the end of the task that had started it
			m.onExited(Exited{Why: "there is no postgres any more"})
		}
	case FlushSeen:
		m.sendFlushed(e.Position)
	case SpaceSeen:
		m.onSpaceSeen(e.Space)
	case TablespacesSeen:
		m.onTablespacesSeen(e)
	case Exited:
		m.onExited(e)
	case Killed:
		m.killSent = m.taskIs(TaskKill) && m.task.ID == e.ID
	case PromiseSaved:
		m.promise = max(m.promise, e.Epoch)
	case Done:
		m.onTaskDone(e)
	case Progress:
		m.onProgress(e)
	case Open:
		m.openTransactions = e.Transactions
	case ArchiveSeen:
		m.archive = e.Archive
	case ArchivedSeen:
		m.walArchive = e
	case BackupSettings:
		m.backups.BackupSettings = e
	case WatchdogChanged:
		m.watchdog = e.Alive
		if e.Alive && m.deadline != 0 { // a new watchdog does not know the deadline
			m.emit(Deadline{At: m.deadline})
		}
	case Requested:
		m.handleRequest(m.opt.Self, e.Request)
	case StopAsked:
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
	m.upgradeFinishStep()
	m.reconcileNode()
	m.backupStep()
	m.decideReadOnly()
	m.sendReport() // before the leader decides, because its own may be the last one that it needs
	m.decideLeader()
	m.sendStatus()
	m.logStatusChanges()
}

func (m *Machine) emit(a Action) { m.out = append(m.out, a) }

func (m *Machine) send(to cluster.Incarnation, env cluster.Envelope) {
	if to != 0 && to != m.opt.Self {
		m.emit(Send{To: to, Env: env})
	}
}

// due rate-limits a repeated action: it reports whether the interval has passed, and if so starts the next one. A new phase resets all intervals.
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

func (m *Machine) propose(what string, c cluster.Command) {
	if m.due(what, proposeInterval) {
		m.emit(Propose{Command: c})
	}
}

// log writes a warning, or a debug line.
func (m *Machine) log(warn bool, msg string, rule cluster.RuleID, reason string) {
	m.emit(Log{Level: logLevel(warn), Msg: msg, Rule: rule, Reason: reason, Epoch: m.epoch()})
}

func (m *Machine) logDecision(warn bool, who string, rule cluster.RuleID, reason string) {
	m.emit(Log{Level: logLevel(warn), Msg: who, Rule: rule, Reason: reason, Epoch: m.epoch(), Decision: true})
}

func logLevel(warn bool) slog.Level {
	if warn {
		return slog.LevelWarn
	}
	return slog.LevelDebug
}

// logInfo writes messages for the operator, at level info.
func (m *Machine) logInfo(sentences ...string) {
	for _, s := range sentences {
		m.emit(Log{Level: slog.LevelInfo, Msg: s, Rule: m.rule, Epoch: m.epoch()})
	}
}

// logStatusChanges logs what has changed since the last step.
func (m *Machine) logStatusChanges() {
	waits := m.decision.Why
	if m.isRaftLeader() && m.electing() {
		waits = m.leadWhy // the leader knows what the election waits for
	}
	if m.task != nil || !m.registered() {
		waits = "" // the node is at work, or has only just started
	}
	if m.raftLeader == 0 || m.isPrimary() && !m.node.serving {
		waits = cmp.Or(m.View().Lacking(), waits)
	}
	m.logInfo(m.story.Tell(statuslog.Scene{
		Now: m.now, Self: m.opt.Self, State: m.st, Current: m.registered(),
		Serves: m.isPrimary() && m.node.serving, Follows: m.following() && m.pg.Streaming && !m.electing(), Waits: waits,
	})...)
}

// logEvents logs the effects of a raft entry. A rejection is no warning: slow proposals are repeated, and the duplicate is rejected.
func (m *Machine) logEvents(events []cluster.Event) {
	for _, e := range events {
		if e.Kind != "register" || e.Detail != "known boot" {
			m.log(false, "state changed", e.Rule, e.Kind+": "+e.Detail)
		}
	}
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

func (m *Machine) registered() bool {
	me := m.st.Member(m.opt.Self)
	return me != nil && me.Boot == m.opt.Boot
}

func (m *Machine) registerBoot() {
	if me := m.st.Member(m.opt.Self); me != nil && !me.Quarantined && me.Boot != m.opt.Boot && m.raftLeader != 0 {
		m.propose("register", cluster.Command{Register: &cluster.Register{Inc: m.opt.Self, Boot: m.opt.Boot, Boots: m.opt.Boots, Program: m.opt.Program}})
	}
}

// setState takes the new replicated state and forgets what belonged to the old one.
func (m *Machine) setState(s *cluster.State) {
	old := m.st
	m.st = s
	if old == nil { // this node has just started, and does not know what it granted before (PROTOCOL 4.2)
		m.grants = cluster.Restarted(m.now, defaultLease)
	}
	if !m.joined { // the log up to our Register shows the longest lease that we may have granted before the start
		m.grants.Raise(s.Longest())
		m.joined = m.registered()
	}
	if old == nil || old.Phase != s.Phase || old.Election.Index != s.Election.Index {
		m.newPhase()
	}
	if old == nil || old.Epoch().Epoch != s.Epoch().Epoch {
		m.newEpoch()
	}
	if old != nil && old.NeedsCopy && !s.NeedsCopy { // the primary of a new cluster may serve from now on, so the time of 5.1.f begins here
		m.epochAt = m.now
	}
	if old != nil && m.isPrimary() && newestConfig(old) != newestConfig(s) {
		m.resetLease(max(m.lease.before, m.lease.Ends(old.Voters())))
	}
	if x := m.node.settled; x != nil {
		if d, pending := s.ListedD(); !pending || !x.X.Equal(d) { // the change that was settled may have been taken back meanwhile
			m.node.settled = nil
		}
	}
	if p := s.Member(s.Primary()); p != nil {
		m.dropEvidence(p.Inc, p.Boot)
	}
}

func newestConfig(s *cluster.State) uint64 { return s.Configs[len(s.Configs)-1].Index }

// newPhase begins a phase or an election, and forgets what belonged to the last one.
func (m *Machine) newPhase() {
	m.phaseAt = m.now
	if m.taskIs(TaskUpgrade) { // the election went on without it
		m.emit(Cancel{ID: m.task.ID})
	}
	m.leader.electionProgress = electionProgress{}
	if m.node.upgraded != nil { // what counts now is decided by the next look at the disk
		m.node.requireInspection()
	}
	m.node.electionState = electionState{}
	m.node.upstream.withdraw()
	clear(m.lastDone)
}

// newEpoch begins an epoch, and forgets what belonged to the last one.
func (m *Machine) newEpoch() {
	m.epochAt = m.now
	m.node.epochState = epochState{
		hasCheckpoint: m.epoch() == 1 && m.st.Primary() == m.opt.Self && m.st.Member(m.opt.Self) != nil,
	}
	m.node.upstream.newEpoch()
	m.resetLease(0)
	m.cancelBackground(TaskWatchFlush) // it watches the old timeline
	m.cancelBackground(TaskRehearse)   // the primary that has asked for it does not wait any more
	m.grants.Last = m.now              // a lease of the new epoch cannot have lapsed yet
	m.grants.Epoch = m.epoch()
	m.leader.newEpoch()
}

func (m *Machine) onRaftChanged(e RaftChanged) {
	if e.Leader == m.opt.Self && m.raftLeader != m.opt.Self {
		m.leader.becomeLeader(m.now)
	}
	m.term, m.raftLeader = e.Term, e.Leader
	m.statusAt = 0 // the new leader should hear from us at once
	delete(m.lastDone, "register")
}

// role is what this node does for the cluster at present (PROTOCOL 1.11).
func (m *Machine) role() cluster.Role {
	switch {
	case m.st == nil || !m.pg.Running && !m.isPrimary():
		return cluster.RoleDown
	case m.isPrimary() && m.node.serving:
		return cluster.RoleServing
	case m.isPrimary() && m.promise <= m.epoch() && m.pg.Running:
		return cluster.RolePromoting
	case !m.pg.Running:
		return cluster.RoleDown
	case m.following() && !m.electing():
		return cluster.RoleFollowing
	}
	return cluster.RoleFenced
}

// nobodyMayWin reports whether an election could not end now, whatever the positions are.
func (m *Machine) nobodyMayWin() bool {
	self, _ := m.eligible()
	return !self && !slices.ContainsFunc(m.peers, func(p *peer) bool { return m.present(p) && p.status.Eligible && m.st.InSets(p.inc) })
}

// couldFailover reports whether the other nodes that are linked could elect a primary: with this node's vote they have a
// majority, and they have coverage without its data (PROTOCOL 5.1.b).
func (m *Machine) couldFailover() bool {
	voters := []cluster.Incarnation{m.opt.Self}
	var data []cluster.Incarnation
	for _, p := range m.peers {
		if !p.linked() {
			continue
		}
		voters = append(voters, p.inc)
		if m.present(p) && p.status.Known && p.status.Eligible {
			data = append(data, p.inc)
		}
	}
	return m.st.HasMajority(voters) && m.st.Covered(data) && slices.ContainsFunc(data, m.st.InSets)
}
