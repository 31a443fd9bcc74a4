// SPDX-License-Identifier: Apache-2.0

package cluster

import "slices"

// What a node does next to its own Postgres: start it, fence it, promote it, rewind it, or leave it alone.
//
// A node may be killed at any moment, so it follows no script. After every event its agent describes all that it knows
// in a NodeView, and NodeTable turns that into one action. The first row whose condition holds decides. A row may
// therefore rely on the failure of every row above it: below the election's rows no election is open, and the standby's
// rows are never reached on the primary. The order of the rows is a part of the rules.
//
// A row has its ID, which the log shows, the rules of the protocol that it carries out, its reason, its condition and
// its outcome.
//
// An epoch is the term of one primary. To fence is to stop writing and receiving the WAL of an earlier one. A boot is
// one start of PID 1, and the founder is the node with whose data the cluster begins. The durability set is the primary
// with its synchronous standbys. The primary settles a change of it by putting that into effect in Postgres.

// DiskKind classifies the contents of a node's PGDATA.
type DiskKind string

// What PGDATA can hold.
const (
	DiskUnknown     DiskKind = "unknown"     // not inspected yet
	DiskEmpty       DiskKind = "empty"       // nothing
	DiskPresent     DiskKind = "present"     // a complete data directory
	DiskOutside     DiskKind = "outside"     // a data directory that a server outside this cluster has written to
	DiskInterrupted DiskKind = "interrupted" // what an interrupted init, rewind or clone has left; it must never be started
)

// OtherSystem reports whether a data directory belongs to another Postgres cluster than this one's. A system
// identifier of zero is not known yet, and proves nothing.
func (s *State) OtherSystem(d DiskKind, system SystemID) bool {
	hasData := d == DiskPresent || d == DiskOutside
	bothKnown := system != 0 && s.System != 0
	return hasData && bothKnown && system != s.System
}

// Rejoin is PGQUORUM_REJOIN: what a node may do to its data directory when it cannot follow as it is. The zero value
// allows everything.
type Rejoin struct{ NoRewind, NoClone bool }

// NodeView is the input of NodeTable: all that a node knows when it decides about its own Postgres.
type NodeView struct {
	State      *State
	Self       Incarnation
	Registered bool   // the state knows this boot of the node
	Removed    string // why this node was removed from the cluster; empty: it was not, as far as it knows
	// Promise is the highest epoch that this node has durably promised itself to. It never goes down. The node
	// acknowledges no WAL and grants no lease for a lower one.
	Promise Epoch

	// The data directory and its server.
	Disk       DiskKind
	DiskSystem SystemID
	DiskTL     Timeline // in the control file
	HighestTL  Timeline // the highest in pg_wal
	Running    bool     // Postgres runs
	ReadWrite  bool     // it runs and is not in recovery

	// FencedFor is the epoch for which the fence is complete: the promise is durable, and no WAL of a lower epoch
	// arrives or is written any more.
	FencedFor     Epoch
	Position      Position // the end of its WAL
	PositionKnown bool     // Position has been read, and nothing has happened since that could change it
	Initialized   bool     // the founder's data is ready, and that is not committed yet
	InitFailed    bool     // the founder's init has failed since PID 1 started

	// ForeignWAL: there is WAL, or a control file, of a timeline that no election assigned, or that branched off
	// before the elected position. Somebody has promoted this server by hand, or a promotion has lacked WAL (5.5.h, 5.6.h).
	ForeignWAL bool
	// Discontinued: the WAL does not continue what this node last recorded, so the data may lack any commit (9.18).
	Discontinued bool
	Cloned       bool // Postgres has not run on the data since it was cloned or rewound
	Unreadable   bool // the end of WAL could not be read from files; it is read once Postgres runs

	// Where a standby gets its WAL. That is decided by the upstream file, a libpq service file. It either names an
	// upstream, or is "parked": it names a socket that never answers. A node names an upstream only after that has
	// agreed that the node's WAL is a prefix of its own (PROTOCOL 1.8, 5.5.c).
	Attached  Epoch // the epoch whose upstream the upstream file names; zero: it is parked
	Broken    bool  // no WAL has come from the upstream for too long, or the upstream has changed
	AttachOK  bool  // the upstream agrees that we follow it from our current position
	Diverged  bool  // the upstream refuses, because we have WAL that it does not have
	NoRewind  bool  // a rewind was tried and failed
	Rejoin    Rejoin
	Source    bool // there is a primary whose checkpoint is done, so that we can rewind to its history
	CloneFrom bool // there is a node that we can clone

	// In an election, the node with the most WAL may be unfit to win. It is then the donor from which another node
	// catches up (PROTOCOL 5.4.c).
	CatchUp    bool // the raft leader wants us to catch up from a donor in this election
	CatchUpOK  bool // the donor agrees
	CatchingUp bool // the upstream file names the donor
	Donor      bool // another node has asked for our WAL in this election

	LeaseValid    bool // as primary: a majority of voters has granted a lease that has not ended
	PromotedHere  bool // our promotion onto the epoch's timeline is done
	PromoteTried  bool // we have begun that promotion in this boot
	Serving       bool // it accepts clients
	FlushQuorum   bool // as many standbys as a commit needs have flushed everything that recovery brought back (5.7.c)
	MarginOver    bool // enough time has passed since the old primary died (5.7.d)
	Settled       bool // we have settled the pending change of durability, and that is not committed yet
	SameKernel    bool // the host has not rebooted since this node last served
	Crashed       bool // the control file shows no clean shutdown of a primary; read with the position
	NobodyMayWin  bool // neither this node nor a linked member of the durability set is eligible, e.g. all disks are full
	Spare         bool // the new primary is about to serve, and enough other nodes can confirm its commits
	CouldFailover bool // without this node, enough nodes are linked for an election that loses no commit
	NeverRan      bool // Postgres has not run since PID 1 started
	GaveUp        bool // we have resigned this epoch

	// Beside is the system identifier of the second data directory that an upgrade or a restore has left on this
	// node; zero: there is none.
	Beside         SystemID
	UpgradeOrdered bool // an upgrade request of the raft leader is outstanding

	RestartDue     bool // it is this node's turn in a rolling restart
	StoppedInPlace bool // the primary has stopped its Postgres for that, and keeps its epoch
}

// NodeAct is what a node does next to its Postgres.
type NodeAct string

// The actions. Some values differ from their constant's name: both have been released, and so neither changes.
const (
	ActNone             NodeAct = "none"
	ActStop             NodeAct = "stop"
	ActInit             NodeAct = "init"           // create the cluster's first data
	ActPrepare          NodeAct = "prepare"        // make existing data the cluster's first
	ActFence            NodeAct = "fence"          // stop writing and receiving WAL
	ActReadPosition     NodeAct = "position"       // inspect the data directory, and find the end of its WAL
	ActSetDonorUpstream NodeAct = "order_catch_up" // stream from the donor
	ActPromote          NodeAct = "promote"
	ActStartPrimary     NodeAct = "start_primary"
	ActStartRecovery    NodeAct = "start_recovery"
	ActAdmit            NodeAct = "admit"   // let clients in
	ActSettle           NodeAct = "settle"  // put a pending change of synchronous replication into effect
	ActResign           NodeAct = "give_up" // tell the raft leader to elect again
	ActClone            NodeAct = "clone"
	ActRewind           NodeAct = "rewind"
	ActRequestAttach    NodeAct = "ask"   // ask an upstream whether we may follow it
	ActSetUpstream      NodeAct = "order" // stream from that upstream
	ActUpgrade          NodeAct = "upgrade"
	ActInstall          NodeAct = "install" // exchange the data directory for the one beside it
)

// NodeOutcome is an action and the reason for it. The reason of an ActResign ends up in the replicated history.
type NodeOutcome struct {
	Act     NodeAct
	Why     string
	Trouble bool    // an operator is needed,
	Problem Problem // because of this
}

// act makes the outcome of a row.
func act(a NodeAct, why string) func(*NodeView) NodeOutcome {
	return func(*NodeView) NodeOutcome { return NodeOutcome{Act: a, Why: why} }
}

// trouble makes the outcome of a row from which only an operator can lead on.
func trouble(a NodeAct, code ProblemCode, summary, remedy string) func(*NodeView) NodeOutcome {
	p := NewProblem(code, SeverityError, summary, remedy)
	return func(*NodeView) NodeOutcome { return NodeOutcome{Act: a, Why: p.String(), Trouble: true, Problem: p} }
}

func (v *NodeView) me() *Member        { return v.State.Member(v.Self) }
func (v *NodeView) electing() bool     { return v.State.Phase == PhaseElecting }
func (v *NodeView) primary() bool      { return v.State.Primary() == v.Self && !v.electing() }
func (v *NodeView) promoting() bool    { return v.primary() && v.State.Phase == PhasePromoting }
func (v *NodeView) promoted() bool     { return v.primary() && v.State.Phase == PhasePromoted }
func (v *NodeView) epochNo() Epoch     { return v.State.Epoch().Epoch }
func (v *NodeView) timeline() Timeline { return v.State.Epoch().Timeline }

// isReplicated reports whether other nodes may have acknowledged the primary's WAL.
func (v *NodeView) isReplicated() bool { return len(v.State.D.Set) > 1 || v.State.Pending != nil }

// catchingUp reports whether this node streams from a donor. It counts as fenced all the same: it has promised itself
// to the next epoch, and acknowledges no commit of the old one (PROTOCOL 1.11).
func (v *NodeView) catchingUp() bool {
	if !v.electing() || v.Promise < v.State.Election.Epoch {
		return false
	}
	return v.CatchingUp && v.Running
}

// primaryIsDown reports whether this node is the primary, and its Postgres does not run.
func (v *NodeView) primaryIsDown() bool { return v.primary() && !v.Running }

// awaitsAdmission reports whether this node is the promoted primary, and lets no client in yet.
func (v *NodeView) awaitsAdmission() bool { return v.promoted() && !v.Serving }

// mayWrite reports whether Postgres has left recovery, under a valid lease.
func (v *NodeView) mayWrite() bool { return v.ReadWrite && v.LeaseValid }

// mustSettle reports whether a change of durability is pending, and this node has yet to do its part.
func (v *NodeView) mustSettle() bool {
	_, pending := v.State.ListedD()
	return pending && !v.Settled
}

// onOldTimeline reports whether the control file does not show the epoch's timeline. It does so only once a promotion
// has come far enough for Postgres to start as a primary.
func (v *NodeView) onOldTimeline() bool { return v.DiskTL != v.timeline() }

// hasUnusableWAL reports whether the WAL can neither be continued nor rewound.
func (v *NodeView) hasUnusableWAL() bool { return v.ForeignWAL || v.Discontinued }

// diverged reports whether we have WAL that the current lineage does not have (PROTOCOL 8.1).
func (v *NodeView) diverged() bool {
	if v.Diverged {
		return true
	}
	if !v.PositionKnown {
		return false
	}
	fit, _ := v.State.FitsState(v.Position, 0)
	return fit == FitDiverged
}

// NodeTable reconciles a node's own Postgres with the replicated state.
func NodeTable() []Rule[NodeView, NodeOutcome] { return nodeTable }

// nodeTable is built once, because it is evaluated after every event.
var nodeTable = slices.Concat(
	participationRules(),
	foreignDataRules(),
	electionRules(),
	primaryRules(),
	restartRules(),
	servingRules(),
	standbyRules(),
)

// participationRules decide whether the node takes part at all, and which node initialises the data.
func participationRules() []Rule[NodeView, NodeOutcome] {
	return []Rule[NodeView, NodeOutcome]{
		{
			"R010", "1.13", "before its boot is registered a node only carries raft messages",
			func(v *NodeView) bool {
				inGoodStanding := v.Removed == "" && v.me() != nil && !v.me().Quarantined
				return inGoodStanding && !v.Registered
			},
			act(ActNone, "waiting until the cluster knows of this start"),
		},
		{
			"R020", "9.9", "a volume that was rolled back or copied takes no part",
			func(v *NodeView) bool { return v.me() != nil && v.me().Quarantined },
			trouble(ActStop, "volume_rolled_back", "this volume was rolled back or copied: a later boot of the same incarnation is registered", "move this volume aside"),
		},
		{
			"R025", "1.3, 9.7, 9.13", "an incarnation that was removed never comes back",
			func(v *NodeView) bool { return v.Removed != "" },
			func(v *NodeView) NodeOutcome { return trouble(ActStop, "node_removed", v.Removed, "")(v) },
		},
		{
			"R030", "9.8", "a node that is not a member waits to be added",
			func(v *NodeView) bool { return v.me() == nil },
			act(ActStop, "not a member (yet)"),
		},
		{
			"R035", "5.2", "every voter fences the old epoch before it reports, whatever its data directory holds",
			func(v *NodeView) bool {
				return v.electing() && v.FencedFor < v.State.Election.Epoch && !v.catchingUp()
			},
			act(ActFence, "fencing for an election"),
		},
		{
			"R040", "1.11", "a witness has no Postgres",
			func(v *NodeView) bool { return v.me().Witness },
			act(ActNone, "voting: this node is a witness, and has no Postgres"),
		},
		{
			"R050", "", "inspect the data directory before anything else",
			func(v *NodeView) bool { return v.Disk == DiskUnknown },
			act(ActReadPosition, "reading the data directory"),
		},
		{
			"R110", "9.3", "the founder's data is ready: waiting for the log",
			func(v *NodeView) bool { return v.State.Phase == PhaseBlank && v.Initialized },
			act(ActNone, "waiting for the first epoch"),
		},
		{
			"R115", "9.3", "a failed initialisation would fail again: it is retried only when the container restarts",
			func(v *NodeView) bool {
				return v.State.Phase == PhaseBlank && v.State.Founder == v.Self && v.InitFailed
			},
			trouble(ActNone, "init_failed", "the first initialisation of the data failed, as the log of this node shows", "fix the cause (often a script in "+
				"/docker-entrypoint-initdb.d, or PGQUORUM_RESTORE) and start this container again, by `up -d` if a setting has changed"),
		},
		{
			"R120", "9.3", "the founder initialises the data once",
			func(v *NodeView) bool {
				return v.State.Phase == PhaseBlank && v.State.Founder == v.Self && v.Disk != DiskPresent
			},
			act(ActInit, "bootstrapping the cluster"),
		},
		{
			"R130", "9.3", "or it uses the data that it has",
			func(v *NodeView) bool { return v.State.Phase == PhaseBlank && v.State.Founder == v.Self },
			act(ActPrepare, "preparing the founder's data"),
		},
		{
			"R140", "9.2", "all other nodes wait for the founder",
			func(v *NodeView) bool { return v.State.Phase == PhaseBlank },
			act(ActNone, "waiting for the founder"),
		},
	}
}

// foreignDataRules handle data directories that this cluster did not write.
func foreignDataRules() []Rule[NodeView, NodeOutcome] {
	return []Rule[NodeView, NodeOutcome]{
		{
			"R145", "20.7", "an upgrade, a restore or a rollback has replaced the data, and this node has that data directory beside its current one",
			func(v *NodeView) bool {
				clusterDataIsBeside := v.Beside != 0 && v.Beside == v.State.System
				isInstalled := v.Disk == DiskPresent && v.DiskSystem == v.Beside
				return clusterDataIsBeside && !isInstalled
			},
			act(ActInstall, "switching to the other data directory"),
		},
		{
			"R150", "9.11", "data of another cluster is never touched",
			func(v *NodeView) bool { return v.State.OtherSystem(v.Disk, v.DiskSystem) && !v.outdated() },
			trouble(ActStop, "foreign_data", "PGDATA belongs to another Postgres cluster (system identifier differs); it is left as it is", "move this volume aside, or take it to its own cluster"),
		},
		{
			"R155", "9.11", "what was written outside the cluster exists only here",
			func(v *NodeView) bool { return v.Disk == DiskOutside && !v.primary() },
			trouble(ActStop, "written_outside", "Postgres has run on this volume outside the cluster, and what it wrote exists only here: it is left as it is", "If that server still runs, stop it now: "+
				"your application may be writing to it. Save what you need, then move this volume aside; or begin a new cluster from it (docs/guides/swap.md#leave-a-cluster)"),
		},
	}
}

// electionRules are for the time while an election is open.
func electionRules() []Rule[NodeView, NodeOutcome] {
	return []Rule[NodeView, NodeOutcome]{
		{
			"R203", "20.5", "the raft leader requests an upgrade of the data, or a copy of another node's upgraded data",
			func(v *NodeView) bool { return v.electing() && v.UpgradeOrdered },
			act(ActUpgrade, "upgrading the data"),
		},
		{
			"R205", "5.4.c", "the last WAL is coming from a donor, while both are fenced",
			(*NodeView).catchingUp,
			act(ActNone, "catching up before the election"),
		},
		{
			"R215", "5.4.c", "a catch-up needs Postgres on both nodes",
			func(v *NodeView) bool {
				takesPart := v.electing() && (v.CatchUp || v.Donor)
				mayStart := !v.Running && v.PositionKnown && v.Disk == DiskPresent
				return takesPart && mayStart
			},
			act(ActStartRecovery, "starting for a catch-up"),
		},
		{
			"R220", "5.4.c", "stream the missing WAL from a donor",
			func(v *NodeView) bool { return v.readyToCatchUp() && v.CatchUpOK },
			act(ActSetDonorUpstream, "streaming from a donor before the election"),
		},
		{
			"R225", "5.4.c", "ask the donor, until it agrees",
			func(v *NodeView) bool { return v.readyToCatchUp() && v.PositionKnown },
			act(ActRequestAttach, "asking the donor"),
		},
		{
			"R230", "5.2.f", "a node that does not know its position reads it",
			func(v *NodeView) bool {
				hasPosition := v.Disk == DiskPresent && !v.hasUnusableWAL()
				walStandsStill := v.Attached == 0
				isUnread := v.electing() && !v.PositionKnown
				return isUnread && hasPosition && walStandsStill
			},
			act(ActReadPosition, "reading the end of WAL"),
		},
		{
			"R240", "5.3", "wait for the election to end",
			(*NodeView).electing,
			act(ActNone, "waiting for the election"),
		},
	}
}

// readyToCatchUp reports whether this node is to catch up from a donor, and runs the Postgres that this takes.
func (v *NodeView) readyToCatchUp() bool { return v.electing() && v.CatchUp && v.Running }

// primaryRules lead a node that was elected to its promotion.
func primaryRules() []Rule[NodeView, NodeOutcome] {
	return []Rule[NodeView, NodeOutcome]{
		{
			"R310", "1.9", "a promise above the epoch is final: an election follows",
			func(v *NodeView) bool { return v.primary() && (v.Promise > v.epochNo() || v.GaveUp) },
			act(ActNone, "waiting for the next election"),
		},
		{
			"R313", "9.18", "a primary whose WAL was reset or has lost its end must not serve, or the standbys would be cloned from it",
			func(v *NodeView) bool { return v.primary() && v.Discontinued },
			act(ActResign, "its WAL was reset, or has lost its end"),
		},
		{
			"R315", "8.2, 5.5.h", "there is no complete data directory to start: the others elect",
			func(v *NodeView) bool {
				cannotStart := v.Disk != DiskPresent || v.ForeignWAL || v.outdated()
				return v.primaryIsDown() && cannotStart
			},
			func(v *NodeView) NodeOutcome {
				if v.ForeignWAL {
					return NodeOutcome{Act: ActResign, Why: "this postgres was promoted manually, or without all its WAL"}
				}
				if v.Disk == DiskOutside {
					return NodeOutcome{Act: ActResign, Why: "postgres has run on its volume outside the cluster"}
				}
				return NodeOutcome{Act: ActResign, Why: "the data directory is gone or incomplete"}
			},
		},
		{
			"R317", "5.5.h", "a Postgres that was promoted manually is not the one that was elected",
			func(v *NodeView) bool { return v.primary() && v.ReadWrite && !v.PromotedHere },
			act(ActResign, "postgres left recovery unexpectedly"),
		},
		{
			"R318", "5.6.e", "the log records the promotion, but Postgres has lost the promotion: it cannot be repeated in this epoch",
			func(v *NodeView) bool { return v.promoted() && v.Running && !v.ReadWrite },
			act(ActResign, "the promotion was lost"),
		},
		{
			"R320", "5.6.e", "an interrupted promotion is repeated in a new epoch",
			func(v *NodeView) bool {
				// After a restart of PID 1, only the timeline's files show the attempt. Postgres would choose a higher
				// number the second time, which no election has assigned.
				hasBegun := v.PromoteTried || v.HighestTL >= v.timeline()
				isUnfinished := !v.PromotedHere && v.onOldTimeline()
				return v.promoting() && hasBegun && isUnfinished
			},
			act(ActResign, "the promotion was interrupted"),
		},
		{
			"R330", "5.6.a", "no promotion and no read-write start without a lease",
			func(v *NodeView) bool {
				inRecovery := v.Running && !v.ReadWrite && !v.Serving
				return v.primary() && inRecovery && !v.LeaseValid
			},
			act(ActNone, "waiting for a majority to grant the lease"),
		},
		{
			"R335", "5.5.h, 5.6.e", "Postgres is down: read the end of its WAL before it starts and others follow it",
			func(v *NodeView) bool {
				mustStart := v.promoting() && !v.Running && v.onOldTimeline()
				return mustStart && !v.PositionKnown && !v.Unreadable
			},
			act(ActReadPosition, "reading the end of WAL"),
		},
		{
			"R340", "5.6.e", "Postgres is down: start it in recovery, unless the control file already shows the new timeline",
			func(v *NodeView) bool { return v.promoting() && !v.Running && v.onOldTimeline() },
			act(ActStartRecovery, "starting before the promotion"),
		},
		{
			"R350", "5.6", "promote",
			func(v *NodeView) bool { return v.promoting() && v.Running && !v.ReadWrite },
			act(ActPromote, "promoting"),
		},
	}
}

// restartRules are for a primary whose Postgres is down. It may start again in its epoch only if it is sure to have all
// WAL that a standby may have. Otherwise it would write other records at positions that the standby has already.
func restartRules() []Rule[NodeView, NodeOutcome] {
	return []Rule[NodeView, NodeOutcome]{
		{
			"R370", "5.1.b, 22.3", "with a covering set connected a crash is always a failover, unless failover is paused",
			func(v *NodeView) bool {
				hasExited := v.primaryIsDown() && !v.NeverRan && !v.StoppedInPlace
				return hasExited && v.CouldFailover && !v.State.Paused
			},
			act(ActResign, "postgres is down"),
		},
		{
			"R373", "5.8", "no restart without a lease",
			func(v *NodeView) bool { return v.primaryIsDown() && !v.LeaseValid },
			act(ActNone, "waiting for a majority to grant the lease"),
		},
		{
			"R375", "5.8", "after a reboot of the host without a shutdown, flushed WAL may be gone: if others may have it, they elect",
			func(v *NodeView) bool {
				// A shutdown has synced everything. Only a restart in the epoch keeps the rows of unlogged tables.
				mayLackWAL := !v.SameKernel && (v.Crashed || v.Unreadable)
				return v.primaryIsDown() && mayLackWAL && v.isReplicated()
			},
			act(ActResign, "the host was rebooted"),
		},
		{
			"R376", "5.6.e", "read the control file before a restart",
			func(v *NodeView) bool { return v.primaryIsDown() && !v.PositionKnown },
			act(ActReadPosition, "reading the end of WAL"),
		},
		{
			"R377", "5.6.e", "a control file from before the promotion cannot be started read-write",
			func(v *NodeView) bool { return v.primaryIsDown() && v.onOldTimeline() },
			act(ActResign, "the promotion never reached the control file"),
		},
		{
			"R378", "5.8", "recovery after a crash ends at the first record that it cannot read: if others may have more, they elect",
			func(v *NodeView) bool {
				othersMayHaveMore := v.Crashed && v.isReplicated()
				electionCouldEnd := !v.State.Paused && !v.NobodyMayWin
				return v.primaryIsDown() && othersMayHaveMore && electionCouldEnd
			},
			act(ActResign, "postgres was not shut down"),
		},
		{
			"R380", "5.8, 10.4", "restart in the same epoch",
			(*NodeView).primaryIsDown,
			act(ActStartPrimary, "restarting in the same epoch"),
		},
	}
}

// servingRules are for a primary that runs on its timeline.
func servingRules() []Rule[NodeView, NodeOutcome] {
	return []Rule[NodeView, NodeOutcome]{
		{
			"R390", "5.7.b", "the promotion must be in the log first",
			(*NodeView).promoting,
			act(ActNone, "waiting for the promotion to be committed"),
		},
		{
			"R405", "9.4, 3.3.a", "a new cluster adds a synchronous standby before it accepts clients",
			func(v *NodeView) bool {
				addsFirstStandby := v.State.NeedsCopy && v.mustSettle()
				return v.awaitsAdmission() && v.mayWrite() && addsFirstStandby
			},
			act(ActSettle, "settling a change of durability before admitting clients"),
		},
		{
			"R408", "9.4", "in a new cluster, even a client's first commit must be on two nodes",
			func(v *NodeView) bool { return v.awaitsAdmission() && v.State.NeedsCopy },
			act(ActNone, "waiting for a second node to hold every commit: a new cluster admits clients then"),
		},
		{
			"R410", "5.7", "accept clients",
			func(v *NodeView) bool {
				// Recovery may have brought back commits that no other node has. No client may read them, until
				// another failover could not lose them.
				safeToRead := v.FlushQuorum && v.MarginOver
				return v.awaitsAdmission() && v.mayWrite() && safeToRead
			},
			act(ActAdmit, "accepting connections"),
		},
		{
			"R420", "5.7.c", "clients wait until the quorum holds what recovery brought back",
			(*NodeView).awaitsAdmission,
			act(ActNone, "waiting until a standby streams: then it admits clients"),
		},
		{
			"R430", "3.3.a", "carry out the pending change of durability",
			func(v *NodeView) bool { return v.promoted() && v.mustSettle() },
			act(ActSettle, "settling a change of durability"),
		},
		{"R440", "", "serving", (*NodeView).primary, act(ActNone, "serving")},
	}
}

// standbyRules are for every node that is not the primary.
func standbyRules() []Rule[NodeView, NodeOutcome] {
	return []Rule[NodeView, NodeOutcome]{
		{
			"R510", "1.11, 5.5.h", "a node that is not the primary does not run read-write",
			func(v *NodeView) bool { return v.Running && v.ReadWrite },
			act(ActFence, "not the primary any more"),
		},
		{
			"R515", "8.1, 8.5", "only a clone could make the data usable, and the user does not allow one: an operator decides",
			(*NodeView).cloneForbidden,
			trouble(ActNone, "clone_forbidden", "this node's data directory has diverged from the primary's history or was left incomplete, and PGQUORUM_REJOIN does not allow "+
				"to replace it", "allow clone there and start the node again, or move its volume aside"),
		},
		{
			"R516", "9.18", "WAL that was reset or has lost its end can neither be continued nor rewound: clone",
			func(v *NodeView) bool { return v.Discontinued && v.CloneFrom },
			act(ActClone, "cloning: its WAL was reset, or has lost its end"),
		},
		{
			"R517", "5.5.h", "WAL of a timeline that no election assigned can neither be continued nor rewound: clone",
			func(v *NodeView) bool { return v.ForeignWAL && v.CloneFrom },
			act(ActClone, "cloning: its data is from a manual promotion, or from one that lacked WAL"),
		},
		{
			"R520", "8.5", "no usable data: clone",
			func(v *NodeView) bool { return v.needsClone() && v.CloneFrom },
			act(ActClone, "cloning"),
		},
		{
			"R530", "8.5", "no usable data and no node to clone from",
			(*NodeView).needsClone,
			act(ActRequestAttach, "waiting for a source to clone from"),
		},
		{
			"R535", "22.1", "its turn in a rolling restart: stop, and the rows below start it again",
			func(v *NodeView) bool { return v.RestartDue && v.Running },
			act(ActStop, "stopping Postgres for a rolling restart"),
		},
		{
			"R540", "5.2.f", "the node reads its position first",
			func(v *NodeView) bool {
				readsItOnceRunning := v.Cloned && v.Unreadable
				return !v.Running && !v.PositionKnown && !readsItOnceRunning
			},
			act(ActReadPosition, "reading the end of WAL"),
		},
		{
			"R550", "8.3", "diverged: rewind",
			func(v *NodeView) bool { return v.diverged() && v.Source },
			act(ActRewind, "rewinding to the primary's history"),
		},
		{
			"R560", "8.3.c", "diverged, and the source is not ready",
			(*NodeView).diverged,
			act(ActRequestAttach, "diverged: waiting for the primary's checkpoint"),
		},
		{
			"R565", "8.4, 5.5.c", "a rewound directory may need the source's WAL to become consistent: it gets its upstream before it starts",
			func(v *NodeView) bool {
				beforeFirstStart := v.Cloned && !v.Running
				return beforeFirstStart && v.PositionKnown && !v.AttachOK
			},
			act(ActRequestAttach, "asking the primary before the first start after a clone or rewind"),
		},
		{
			"R568", "5.5.b", "enough others can confirm the promotion: a start now would only compete with it for disk and CPU",
			func(v *NodeView) bool { return !v.Running && v.Spare },
			act(ActNone, "waiting for the promotion before starting"),
		},
		{
			"R570", "1.12", "start in recovery",
			func(v *NodeView) bool { return !v.Running },
			act(ActStartRecovery, "starting as a standby"),
		},
		{
			"R580", "5.5.c", "the upstream file is for another epoch, or no WAL arrives: park it and read the position again",
			func(v *NodeView) bool { return !v.PositionKnown && (v.Attached != v.epochNo() || v.Broken) },
			act(ActFence, "disconnecting, to reattach to the primary"),
		},
		{
			"R590", "5.5.c", "both sides agree: set the upstream",
			func(v *NodeView) bool { return v.AttachOK && v.Attached != v.epochNo() && v.Promise <= v.epochNo() },
			act(ActSetUpstream, "following the primary"),
		},
		{
			"R600", "5.5.b", "ask the primary",
			func(v *NodeView) bool { return v.Attached != v.epochNo() },
			act(ActRequestAttach, "asking to follow the primary"),
		},
		{"R699", "", "following", func(*NodeView) bool { return true }, act(ActNone, "following")},
	}
}

// needsClone reports whether only a clone can make this node's data usable.
func (v *NodeView) needsClone() bool {
	noData := v.outdated() || v.Disk == DiskEmpty || v.Disk == DiskInterrupted
	cannotRewind := v.NoRewind || v.Rejoin.NoRewind
	divergedForGood := cannotRewind && v.diverged()
	return noData || v.hasUnusableWAL() || divergedForGood
}

// cloneForbidden reports whether a data directory needs a clone, which PGQUORUM_REJOIN forbids. That setting does not
// protect the data from before an upgrade: who orders one has agreed to replace the data on all nodes.
func (v *NodeView) cloneForbidden() bool {
	hasDataToProtect := v.Disk != DiskEmpty && !v.outdated()
	return v.Rejoin.NoClone && hasDataToProtect && v.needsClone()
}

// outdated reports whether the data directory is from before an upgrade.
func (v *NodeView) outdated() bool { return v.State.Outdated(v.Disk, v.DiskSystem) }
