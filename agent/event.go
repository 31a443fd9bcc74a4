// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"errors"
	"log/slog"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// Event is something that has happened. Step gets the time beside it.
type Event interface{ event() }

// The events.
type (
	// Tick comes every few milliseconds.
	Tick struct{}
	// Applied: a log entry or a snapshot has changed the replicated state.
	Applied struct {
		Index  uint64
		State  *cluster.State
		Events []cluster.Event
	}
	// RaftChanged: raft has another term or leader.
	RaftChanged struct {
		Term   uint64
		Leader cluster.Incarnation // zero: none known
	}
	// LinkUp: a connection with a peer is ready. Out: this node has dialled it.
	LinkUp struct {
		Inc       cluster.Incarnation
		Name      cluster.NodeName
		Boot      cluster.Boot
		Out       bool
		Host      string // the far end's address
		HeldTwice bool
		Level     int // of its program
	}
	// LinkDown: a connection has ended. Evidence is set if that proves the death of the peer's PID 1 (PROTOCOL 6.2).
	LinkDown struct {
		Inc      cluster.Incarnation
		Boot     cluster.Boot
		Out      bool
		Evidence *cluster.Evidence
	}
	// Removed: a peer refuses our link, because this volume was a member's that has left the cluster for good.
	Removed struct{ Why string }
	// Mismatched: a peer answers, and has no link because the two do not belong together. Empty: that has ended.
	Mismatched struct {
		Name     cluster.NodeName
		Mismatch cluster.Mismatch
	}
	// Received is a message from a peer.
	Received struct {
		From cluster.Incarnation
		Boot cluster.Boot
		Env  cluster.Envelope
	}
	// Observed is what Postgres says about itself, several times a second while it runs.
	Observed struct{ PG Facts }
	// Unanswered: Postgres accepts questions and has not answered any for that long.
	Unanswered struct{ For time.Duration }
	// Absent: there has been no Postgres for a while.
	Absent struct{}
	// FlushSeen is how far this standby has flushed its WAL. It comes from a TaskWatchFlush.
	FlushSeen struct{ Position cluster.Position }
	// Exited: Postgres has ended by itself.
	Exited struct {
		Why     string
		Refused bool // no standby with this image can replay the next record: only a copy helps, which begins behind it (PROTOCOL 8.6)

		OutOfMemory bool // the kernel's OOM killer ended one of its processes
	}
	// SpaceSeen is the free space for WAL.
	SpaceSeen struct{ Space cluster.Space }
	// TablespacesSeen is what is wrong with the directories of tablespaces. Unfit: this node must not run as a standby with them
	// (PROTOCOL 8.7).
	TablespacesSeen struct {
		Trouble string
		Unfit   bool
	}
	// Killed: a TaskKill has killed every process of Postgres. They do nothing any more, but may take a while to be gone.
	Killed struct{ ID uint64 }
	// PromiseSaved: a promise is durable.
	PromiseSaved struct{ Epoch cluster.Epoch }
	// Done ends a task. See ErrHalfStarted and ErrSourceAway.
	Done struct {
		ID     uint64
		Err    error
		Result Result
	}
	// Progress is how far a task is, for operators.
	Progress struct {
		ID   uint64
		Note string
	}
	// Open: so many sessions that gateways keep are in a transaction. A planned change waits for them for a moment.
	Open struct{ Transactions int }
	// ArchiveSeen: the backups have come further on this node.
	ArchiveSeen struct{ Archive cluster.Archive }
	// WatchdogChanged: the watchdog has died, or a new one has started.
	WatchdogChanged struct{ Alive bool }
	// Requested is an operator's order given on this node.
	Requested struct{ Request cluster.Request }
	// StopAsked: SIGTERM or SIGINT. A second one skips the hand-over.
	StopAsked struct{}
)

// ErrHalfStarted is the error of a task that restarted Postgres and did not see it ready: it may or may not be running.
var ErrHalfStarted = errors.New("postgres was to be started again, and is not ready in time")

// ErrNeedsWAL is the error of a standby that cannot reach consistency without WAL from an upstream.
var ErrNeedsWAL = errors.New("it gets WAL of the primary first")

// ErrSourceAway is the error of a rewind whose source is unreachable. The rewind is retried if the data are still intact.
var ErrSourceAway = errors.New("it is tried again")

// ErrOldDataKept is the error of a clone that would fit if the old data were deleted.
var ErrOldDataKept = errors.New("enlarge the volume, or delete them with `pgquorum make-room` on this node (docs/runbook.md, \"No room for a copy\")")

// ErrNoRoom is the error of a clone that would not fit even without the old data, by the last measured size.
var ErrNoRoom = errors.New("if you have made the database smaller, `pgquorum make-room` on this node tries again: it DELETES the old data if the copy fits then")

func (Tick) event()            {}
func (Applied) event()         {}
func (Killed) event()          {}
func (Unanswered) event()      {}
func (Absent) event()          {}
func (RaftChanged) event()     {}
func (LinkUp) event()          {}
func (LinkDown) event()        {}
func (Removed) event()         {}
func (Mismatched) event()      {}
func (Received) event()        {}
func (Observed) event()        {}
func (FlushSeen) event()       {}
func (Exited) event()          {}
func (SpaceSeen) event()       {}
func (TablespacesSeen) event() {}
func (PromiseSaved) event()    {}
func (Done) event()            {}
func (Progress) event()        {}
func (Open) event()            {}
func (ArchiveSeen) event()     {}
func (WatchdogChanged) event() {}
func (Requested) event()       {}
func (StopAsked) event()       {}

// Facts are the result of polling the running Postgres.
type Facts struct {
	Running   bool
	ReadWrite bool
	Streaming bool // its WAL receiver streams
	WantsWAL  bool // replay has used all local WAL and waits for more
	Position  cluster.Position
	Replay    cluster.LSN
	Backlog   uint64
	Paused    bool // somebody has paused replay
	Senders   []cluster.Sender
	Stuck     time.Duration // how long commits have waited without progress
	Mute      time.Duration // how long it has not answered a poll
	Hung      time.Duration // how long its disk has not responded
	Shut      time.Duration // how long the postmaster has accepted no connection because it hangs
	Image     int           // major version in the image
	Data      int           // and of the data

	Cancelled   int    // waits for synchronous replication that clients cancelled since the last poll
	CancelledBy string // the client of the last one; empty: unknown
}

// Action is something that the shell has to do.
type Action interface{ action() }

// The actions.
type (
	// Send sends an envelope to a peer. The shell fills in the sender.
	Send struct {
		To    cluster.Incarnation
		Env   cluster.Envelope
		Later bool // it may wait a tick, to leave together with other messages
	}
	// Propose proposes a command to raft.
	Propose struct{ Command cluster.Command }
	// ProposeConf proposes a membership change.
	ProposeConf struct{ Change cluster.MemberChange }
	// Transfer hands raft's leadership over.
	Transfer struct{ To cluster.Incarnation }
	// ForgetLeader tells raft that its leader is dead. Campaign: this node also stands for raft's election at once.
	ForgetLeader struct{ Campaign bool }
	// SavePromise makes a promise durable. PromiseSaved follows, or the end of PID 1 if it fails (PROTOCOL 4.9).
	SavePromise struct{ Epoch cluster.Epoch }
	// Run starts a task. Done follows.
	Run struct{ Task Task }
	// Cancel ends a task early. Its Done still follows.
	Cancel struct{ ID uint64 }
	// Deadline is when the watchdog kills Postgres, unless it is told a later time before. Zero disarms it.
	Deadline struct{ At time.Duration }
	// Answer answers a request that an operator gave on this node.
	Answer struct{ Response cluster.Response }
	// Recover ends PID 1. Its next start begins a new cluster with this state.
	Recover struct {
		State    *cluster.State
		Response cluster.Response // once the state is on disk
	}
	// Exit ends PID 1 on purpose, after it has told the peers.
	Exit struct{ Code int }
	// Log writes a line to the log.
	Log struct {
		Level  slog.Level
		Msg    string
		Rule   cluster.RuleID
		Reason string
		Epoch  cluster.Epoch

		Decision bool // one of the rule tables has made a new decision
	}
)

func (Send) action()         {}
func (Propose) action()      {}
func (ProposeConf) action()  {}
func (Transfer) action()     {}
func (ForgetLeader) action() {}
func (SavePromise) action()  {}
func (Run) action()          {}
func (Cancel) action()       {}
func (Deadline) action()     {}
func (Answer) action()       {}
func (Recover) action()      {}
func (Exit) action()         {}
func (Log) action()          {}

// TaskKind is what a task does.
type TaskKind string

// The tasks. Those of the second group run beside others, and change nothing that another task depends on. Package cluster names
// those that operators see as the state of a node.
const (
	TaskKill       TaskKind = "kill"                             // kill Postgres, and wait until no process is left (PROTOCOL 4.5.b)
	TaskStop       TaskKind = "stop"                             // stop Postgres cleanly
	TaskFence      TaskKind = "fence"                            // park the upstream file, end the WAL receivers, read the end of WAL (5.2.b)
	TaskLook       TaskKind = "look"                             // look at the data directory and, if Postgres is down, read the end of WAL
	TaskInit                = TaskKind(cluster.TaskInit)         // make the founder's data
	TaskPrepare             = TaskKind(cluster.TaskPrepare)      // prepare the founder's data for the cluster
	TaskRecovery            = TaskKind(cluster.TaskStartStandby) // start Postgres in recovery
	TaskPrimary             = TaskKind(cluster.TaskStartPrimary) // start Postgres read-write with its gate closed
	TaskPromote    TaskKind = "promote"                          // promote Postgres with its gate closed
	TaskAdmit      TaskKind = "admit"                            // open the gate
	TaskSettle     TaskKind = "settle"                           // carry out a change of durability
	TaskOrder      TaskKind = "order"                            // point the upstream file at an upstream
	TaskClone               = TaskKind(cluster.TaskClone)        // copy all data anew
	TaskRewind              = TaskKind(cluster.TaskRewind)       // take the data back to where they diverged
	TaskHandover   TaskKind = "handover"                         // stop the primary so that its successor gets all WAL (10.1.c to e)
	TaskCheckpoint TaskKind = "checkpoint"                       // so that the stop of a hand-over is short (10.1.a)
	TaskUpgrade    TaskKind = "upgrade"                          // upgrade the data, or take over what another node has made of them (20.5)
	TaskInstall    TaskKind = "install"                          // put the data in place that lie beside ours (20.7)

	TaskCheckAttach  TaskKind = "check_attach"     // read what decides whether a node may attach, and end its older WAL sender
	TaskWatchFlush   TaskKind = "watch_flush"      // tell what this standby flushes, as FlushSeen
	TaskKeepHouse    TaskKind = "keep_house"       // look after slots, roles and settings
	TaskFirstChkpt   TaskKind = "first_checkpoint" // so that other nodes can be rewound to this primary
	TaskConfirmClone TaskKind = "confirm_clone"    // delete the directory that a copy has replaced
	TaskResume       TaskKind = "resume_replay"    // and end the queries that it waits for (5.5.g)
	TaskCloseGate    TaskKind = "close_gate"       // early, when the election of this node is proposed
	TaskOpenGate     TaskKind = "open_gate"        // again, when another node was elected
	TaskMakeBallast  TaskKind = "make_ballast"     // (5.6.a)
	TaskMakeRoom     TaskKind = "make_room"        // write a checkpoint, after which old WAL can go (12.11.a)
	TaskWrites       TaskKind = "writes"           // refuse new writes or take them again, and end sessions (3.6, 12.11)
	TaskCompare      TaskKind = "compare"          // compare the versions in the image with those of the data, and check indexes (5.4.e to 5.4.j)
	TaskFate         TaskKind = "fate"             // find out what has become of a transaction (17)
	TaskRehearse     TaskKind = "rehearse"         // upgrade a copy of this node's data (20.4)
	TaskDropOther    TaskKind = "drop_other"       // delete the data directory beside the one in use, which nobody needs any more (20.7)
	TaskAnalyze      TaskKind = "analyze"          // make the statistics that an upgrade did not take along
	TaskMakeNew      TaskKind = "make_new"         // make an empty data directory for an upgrade (20.4)
)

// taskDescriptions are shown in the status while a task runs. Background tasks are not shown.
var taskDescriptions = map[TaskKind]string{
	TaskKill: "ending Postgres at once", TaskStop: "stopping Postgres", TaskFence: "disconnecting from the last primary",
	TaskLook: "reading the data directory", TaskInit: "making the new database", TaskPrepare: "preparing the data for the cluster",
	TaskRecovery: "starting Postgres as a standby", TaskPrimary: "starting Postgres as the primary",
	TaskPromote: "promoting Postgres", TaskAdmit: "letting clients in", TaskSettle: "changing which nodes hold each commit",
	TaskOrder: "connecting to the primary", TaskClone: "copying the data", TaskRewind: "rewinding the data",
	TaskHandover: "handing over to another node", TaskCheckpoint: "writing a checkpoint before the hand-over",
	TaskUpgrade: "upgrading the data", TaskInstall: "putting the upgraded data in place",
}

// isBackground reports whether a task of this kind may run concurrently with others.
func (k TaskKind) isBackground() bool {
	switch k {
	case TaskCheckAttach, TaskWatchFlush, TaskKeepHouse, TaskFirstChkpt, TaskConfirmClone, TaskResume, TaskCloseGate, TaskOpenGate, TaskMakeBallast, TaskMakeRoom, TaskWrites, TaskCompare, TaskFate, TaskRehearse, TaskMakeNew, TaskDropOther, TaskAnalyze:
		return true
	default:
		return false
	}
}

// Settings are the Postgres settings that the cluster decides.
type Settings struct {
	Names   []string
	K       int
	Awaited []string // the slots of the standbys for which logical consumers wait (PROTOCOL 12.8)
	Async   bool
	FastWAL bool // wal_init_zero=off (PROTOCOL 12.2.b)
}

// Task is one piece of work on Postgres. Each kind uses some of the fields.
type Task struct {
	ID        uint64
	Kind      TaskKind
	Limit     time.Duration
	Epoch     cluster.Epoch
	Timeline  cluster.Timeline
	Parent    cluster.Timeline // the numbers between this one and Timeline get stubs (5.6.b); zero: none do
	Elected   cluster.Position // TaskPromote: where the epoch begins
	Settings  Settings
	FromZero  bool   // TaskSettle: k was 0
	FromAsync bool   // TaskSettle: sessions may still run in async mode (3.3.f)
	Host      string // of the upstream, or of the node that is copied
	Port      int
	App       string              // the sync name for this standby
	Slot      string              // whose WAL sender is ended by a TaskCheckAttach
	Slots     []string            // TaskHandover: whose WAL senders are kept; TaskKeepHouse: see slotsToCheck
	Peer      cluster.Incarnation // TaskCheckAttach: who asks to attach; TaskUpgrade: who has upgraded the data already
	Claim     cluster.Position    // TaskCheckAttach: where its WAL ends
	CatchUp   bool                // TaskCheckAttach, TaskOrder: it is for a catch-up
	Members   []cluster.Place     // for whom WAL is kept (12.4)
	System    cluster.SystemID
	Keep      bool // TaskClone, TaskInstall: keep the replaced data directory for a rollback (20.7)
	Standby   bool // TaskCloseGate: Postgres keeps the settings of a standby
	GivenUp   bool // TaskClone: the old data may be deleted first, if the copy does not fit beside them (8.5.a)
	Lineage   cluster.History
	Floor     cluster.Position
	Fork      cluster.LSN   // TaskRewind, TaskClone: where the histories diverge, if that is known. TaskCheckAttach: the elected end
	WentOn    cluster.Epoch // likewise: the first epoch that lacks this node's WAL after Fork
	Lossy     bool          // likewise: commits after Fork may have been acknowledged
	Primary   bool          // TaskKeepHouse, TaskCompare: this is the primary; TaskRecovery: it is promoted next
	Patience  time.Duration // TaskStop: how long a smart shutdown waits for sessions to end
	Shutdown  time.Duration // TaskStop: how long Postgres may take after that, if it is more than ShutdownLimit
	LetGo     bool          // TaskPromote, TaskPrimary, TaskOrder: delete the ballast first (12.5)
	Tight     bool          // TaskOrder, TaskKeepHouse: free space is below the limit (12.2.b)
	Checks    bool          // TaskCompare: a standby has to check its indexes, so the primary creates amcheck
	Rebuild   bool          // TaskCompare: an operator has requested a REINDEX of the misordered indexes
	Unopened  bool          // TaskWatchFlush: Postgres accepts no connections yet, so the WAL files are read, once

	Refuse bool             // TaskWrites: make new transactions read-only
	End    cluster.Sessions // TaskWrites: the sessions to terminate
	Since  time.Duration    // TaskWrites: for how long writes have been refused

	Request     cluster.Request // TaskFate: it is answered to Peer
	Transaction cluster.TransactionID
}

// Result is what a task has found. Every task that looks at the disk fills in the first fields.
type Result struct {
	NoLocks bool // the task failed because the shared lock table is full (PROTOCOL 12.12)

	Disk       cluster.DiskKind
	System     cluster.SystemID
	DiskTL     cluster.Timeline // in the control file
	Crashed    bool             // the control file shows no clean shutdown
	HighestTL  cluster.Timeline // in pg_wal
	Base       cluster.History  // TaskPrepare: the timelines before the founder's
	History    cluster.History  // of the newest timeline in the data; nil: not read
	Position   cluster.Position // the end of WAL
	Known      bool             // Position was found
	Claim      bool             // Position was found, but the data are not consistent: it will do for an attach, not for an election
	Backlog    uint64           // bytes of WAL that are not replayed yet
	Flush      cluster.LSN      // what Postgres has flushed
	HalfRecord bool             // TaskCheckAttach: half a record lies behind the elected position
	Oldest     cluster.Position // TaskCheckAttach: the oldest timeline, and the oldest WAL, from which a standby can follow
	Switch     cluster.LSN      // TaskPromote: where the new timeline begins
	NextXID    uint64           // TaskPromote
	Barrier    cluster.LSN      // TaskSettle
	Port       int              // of Postgres, if it runs
	Kept       []cluster.Kept   // TaskKeepHouse: WAL retained for absent members
	Hoard      string           // TaskKeepHouse: the inactive slot or failing archiver that retains WAL
	Barred     string           // TaskKeepHouse: the setting that blocks replication from this node
	NoLogin    string           // TaskKeepHouse: why pg_hba.conf rejects every client
	Slots      []string         // TaskKeepHouse: on the primary, the logical slots that are to survive a failover
	Ending     []string         // TaskKeepHouse: on the primary, the other logical slots
	Unready    []string         // TaskKeepHouse: on a standby, the primary's slots that would not survive if it won
	Decoding   bool             // TaskKeepHouse: wal_level allows logical slots
	Full       string           // TaskKeepHouse: why connection slots are exhausted
	Holder     string           // TaskKeepHouse: the client that holds most of them
	Ended      Exited           // of a task that failed: why Postgres ended meanwhile
	Differs    []string         // TaskCompare
	Lacks      bool             // TaskCompare: the image lacks something that clients use
	Texts      cluster.Texts    // TaskCompare: the result of the index check after a collation change
	Rebuild    string           // TaskCompare: which indexes pgquorum reindex would rebuild; empty: none
	Altered    []string         // TaskKeepHouse: see cluster.Status
	Advice     []string         // TaskCompare, TaskKeepHouse: what could be done for the data
	Weak       int              // TaskCompare: how many roles, databases and functions lower synchronous_commit
	NotCopied  []string         // TaskCompare: what is not replicated to standbys
	Fate       cluster.Fate     // TaskFate
	Beside     cluster.Upgraded // the alternate data directory, if it is complete; zero: none
	Note       string           // TaskRehearse: the summary of the dry run
}
