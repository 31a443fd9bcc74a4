// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"errors"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/walmark"
)

// TaskKind is what a task does.
type TaskKind string

// The tasks. Those of the second group run in the background, and change nothing that another task depends on. Package
// cluster names those that operators see as the state of a node.
const (
	TaskKill         TaskKind = "kill"                             // kill Postgres, and wait until no process is left (PROTOCOL 4.5.b)
	TaskStop         TaskKind = "stop"                             // stop Postgres cleanly
	TaskFence        TaskKind = "fence"                            // park the upstream file, end the WAL receivers, read the end of WAL (5.2.b)
	TaskInspect      TaskKind = "look"                             // inspect the data directory and, if Postgres is down, read the end of WAL
	TaskInit                  = TaskKind(cluster.TaskInit)         // initialise the founder's data directory
	TaskPrepare               = TaskKind(cluster.TaskPrepare)      // prepare the founder's data for the cluster
	TaskStartStandby          = TaskKind(cluster.TaskStartStandby) // start Postgres in recovery
	TaskStartPrimary          = TaskKind(cluster.TaskStartPrimary) // start Postgres read-write with its gate closed
	TaskPromote      TaskKind = "promote"                          // promote Postgres with its gate closed
	TaskAdmit        TaskKind = "admit"                            // open the gate
	TaskSettle       TaskKind = "settle"                           // carry out a change of durability
	TaskSetUpstream  TaskKind = "order"                            // point the upstream file at an upstream
	TaskClone                 = TaskKind(cluster.TaskClone)        // replace the data with a base backup
	TaskRewind                = TaskKind(cluster.TaskRewind)       // run pg_rewind
	TaskSwitchover   TaskKind = "handover"                         // stop the primary so that its successor gets all WAL (10.1.c to e)
	TaskCheckpoint   TaskKind = "checkpoint"                       // so that the shutdown of a switchover is short (10.1.a)
	TaskUpgrade      TaskKind = "upgrade"                          // upgrade the data, or receive another node's upgraded data (20.5)
	TaskInstall      TaskKind = "install"                          // swap in the alternate data directory (20.7)

	TaskCheckAttach       TaskKind = "check_attach"     // read what decides whether a node may attach, and terminate its older WAL sender
	TaskWatchFlush        TaskKind = "watch_flush"      // report this standby's flush position, as FlushSeen
	TaskMaintenance       TaskKind = "keep_house"       // maintain slots, roles and settings
	TaskFirstCheckpoint   TaskKind = "first_checkpoint" // so that other nodes can be rewound to this primary
	TaskConfirmClone      TaskKind = "confirm_clone"    // delete the directory that a copy has replaced
	TaskResume            TaskKind = "resume_replay"    // and terminate the queries that block it (5.5.g)
	TaskCloseGate         TaskKind = "close_gate"       // early, when the election of this node is proposed
	TaskOpenGate          TaskKind = "open_gate"        // again, when another node was elected
	TaskMakeBallast       TaskKind = "make_ballast"     // (5.6.a)
	TaskReclaimWAL        TaskKind = "make_room"        // write a checkpoint, after which old WAL can be removed (12.11.a) or pages judged (24.2)
	TaskSetReadOnly       TaskKind = "writes"           // refuse new writes or accept them again, and terminate sessions (3.6, 12.11)
	TaskCheckImage        TaskKind = "compare"          // compare the versions in the image with those of the data, and check indexes (5.4.e to 5.4.j)
	TaskXactStatus        TaskKind = "fate"             // look up whether a transaction was committed (17)
	TaskDryRunUpgrade     TaskKind = "rehearse"         // upgrade a copy of this node's data (20.4)
	TaskRestore           TaskKind = "restore"          // restore a backup beside this node's data, or only plan that (25.2)
	TaskCheckAlternate    TaskKind = "check_other"      // read the rollback copy beside the data in use (20.13)
	TaskDropAlternate     TaskKind = "drop_other"       // delete the data directory beside the one in use, which nobody needs any more (20.7)
	TaskAnalyze           TaskKind = "analyze"          // collect the statistics that pg_upgrade did not transfer
	TaskProbeCommits      TaskKind = "probe_commits"    // check that commits wait for standbys (3.8)
	TaskMeasure           TaskKind = "measure"          // time the disk and the links (26.2)
	TaskKeys              TaskKind = "keys"             // put rotated certificates and passwords into force (9.14)
	TaskMarkWAL           TaskKind = "mark_wal"         // record how far the WAL is on disk (9.18)
	TaskInitUpgradeTarget TaskKind = "make_new"         // initialise an empty data directory for an upgrade (20.4)
)

// taskDescriptions are shown in the status while a task runs. Background tasks are not shown.
var taskDescriptions = map[TaskKind]string{
	TaskKill: "killing Postgres", TaskStop: "stopping Postgres", TaskFence: "disconnecting from the last primary",
	TaskInspect: "reading the data directory", TaskInit: "initialising the new database", TaskPrepare: "preparing the data for the cluster",
	TaskStartStandby: "starting Postgres as a standby", TaskStartPrimary: "starting Postgres as the primary",
	TaskPromote: "promoting Postgres", TaskAdmit: "admitting clients", TaskSettle: "changing the synchronous standbys",
	TaskSetUpstream: "connecting to the primary", TaskClone: "copying the data", TaskRewind: "rewinding the data",
	TaskSwitchover: "switching over to another node", TaskCheckpoint: "writing a checkpoint before the switchover",
	TaskUpgrade: "upgrading the data", TaskInstall: "putting the other data directory in place",
}

// isBackground reports whether a task of this kind may run concurrently with others.
func (k TaskKind) isBackground() bool {
	switch k {
	case TaskCheckAttach, TaskWatchFlush, TaskMaintenance, TaskFirstCheckpoint, TaskConfirmClone, TaskResume, TaskCloseGate, TaskOpenGate, TaskMakeBallast, TaskReclaimWAL, TaskSetReadOnly, TaskCheckImage, TaskXactStatus, TaskDryRunUpgrade, TaskRestore, TaskInitUpgradeTarget, TaskCheckAlternate, TaskDropAlternate, TaskKeys, TaskAnalyze, TaskMeasure, TaskProbeCommits, TaskMarkWAL:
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
	FromZero  bool // TaskSettle: k was 0
	FromAsync bool // TaskSettle: sessions may still run in async mode (3.3.f)

	Consumers time.Duration // TaskSwitchover: how long those of logical slots get for the last changes (20.12)
	Host      string        // of the upstream, or of the node that is copied
	Port      int
	App       string               // the sync name for this standby
	Slot      string               // whose WAL sender is terminated by a TaskCheckAttach
	Slots     []string             // TaskSwitchover: whose WAL senders are kept; TaskMaintenance: see slotsToCheck
	Unawaited []string             // TaskSwitchover: further slots whose WAL senders are kept, but not waited for
	Peer      cluster.Incarnation  // TaskCheckAttach: who asks to attach; TaskUpgrade: who has upgraded the data already
	Claim     cluster.Position     // TaskCheckAttach: where its WAL ends
	CatchUp   bool                 // TaskCheckAttach, TaskSetUpstream: it is for a catch-up
	Members   []cluster.SlotTarget // for whom WAL is kept (12.4)
	System    cluster.SystemID
	Keep      bool // TaskClone, TaskInstall: keep the replaced data directory for a rollback (20.7); TaskInitUpgradeTarget, TaskUpgrade: upgrade a copy (20.15)
	Standby   bool // TaskCloseGate: Postgres keeps the settings of a standby
	GivenUp   bool // TaskClone: the old data may be deleted first, if the copy does not fit beside it (8.5.a)
	Lineage   cluster.History
	Floor     cluster.Position
	Fork      cluster.LSN   // TaskRewind, TaskClone: where the histories diverge, if that is known. TaskCheckAttach: the elected end
	WentOn    cluster.Epoch // likewise: the first epoch that lacks this node's WAL after Fork
	Lossy     bool          // likewise: commits after Fork may have been acknowledged
	Primary   bool          // TaskMaintenance, TaskCheckImage: this is the primary; TaskStartStandby: it is promoted next
	Patience  time.Duration // TaskStop: how long a smart shutdown waits for sessions to end; TaskCheckpoint: how long Peer is prewarmed first
	Shutdown  time.Duration // TaskStop: how long Postgres may take after that, if it is more than ShutdownLimit
	Idle      time.Duration // TaskStop, TaskSwitchover: a shutdown that is due goes on, unless it has not advanced for this long
	Longest   time.Duration // likewise: but no longer than this in all
	LetGo     bool          // TaskPromote, TaskStartPrimary, TaskSetUpstream: delete the ballast first (12.5)
	Tight     bool          // TaskSetUpstream, TaskMaintenance: free space is below the limit (12.2.b)
	Checks    bool          // TaskCheckImage: a standby has to check its indexes, so the primary creates amcheck
	Rebuild   bool          // TaskCheckImage: an operator has requested a REINDEX of the misordered indexes
	Upgraded  bool          // TaskCheckImage, TaskAnalyze: this is the first primary since an upgrade

	Predecessor cluster.Epoch // TaskCheckImage: the last in which another volume was the primary

	HistoriesTo cluster.Timeline      // TaskCheckAttach: read the history files after Claim's, up to this one; zero: none
	Histories   *cluster.HistoryFiles // TaskSetUpstream: they are stored first (5.5.j)

	Unopened bool // TaskWatchFlush: Postgres accepts no connections yet, so the WAL files are read, once

	KillIfIdle bool // TaskSwitchover: 10.1.i may replace the shutdown
	LastWAL    bool // TaskSwitchover: archive the rest of the WAL, because no successor will

	Refuse bool             // TaskSetReadOnly: make new transactions read-only
	End    cluster.Sessions // TaskSetReadOnly: the sessions to terminate
	Since  time.Duration    // TaskSetReadOnly: for how long writes have been refused

	Request     cluster.Request // TaskXactStatus: it is answered to Peer
	Transaction cluster.TransactionID

	Repair   bool // TaskClone: it replaces damaged data, without an operator; TaskCheckpoint: it fails if there are unlogged relations (24.5.a)
	Scrubbed bool // TaskClone: the state of the source's pages is known (24.6)

	Keys KeysTask // TaskKeys; with Primary it also sets the passwords

	Measure MeasureTask

	Mark cluster.Position // TaskMarkWAL: the end of a record that is on disk
	// KeepMark is for a TaskClone: the mark shows that the old data is unsound, so it stays until that is replaced.
	KeepMark bool
}

// MeasureTask is what a TaskMeasure does besides timing an fsync. At its limit it returns what it has.
type MeasureTask struct {
	Disk     bool                  // a trial of the disk
	Links    []cluster.Incarnation // trials of the links to these nodes
	Unlogged bool                  // look for unlogged relations
}

// Result is what a task has found. Every task that inspects the data directory fills in the first fields.
type Result struct {
	Untouched bool // TaskUpgrade: it has failed before it changed anything

	NoLocks bool // the task failed because the shared lock table is full (PROTOCOL 12.12)

	Disk       cluster.DiskKind
	System     cluster.SystemID
	DiskTL     cluster.Timeline      // in the control file
	Crashed    bool                  // the control file shows no clean shutdown
	HighestTL  cluster.Timeline      // in pg_wal
	Base       cluster.History       // TaskPrepare: the timelines before the founder's
	History    cluster.History       // of the newest timeline in the data; nil: not read
	Position   cluster.Position      // the end of WAL
	Known      bool                  // Position was found
	Claim      bool                  // Position was found, but the data is not consistent: it will do for an attach, not for an election
	Break      walmark.Break         // how the WAL fails to continue the node's mark
	Backlog    uint64                // bytes of WAL that are not replayed yet
	Flush      cluster.LSN           // what Postgres has flushed
	HalfRecord bool                  // TaskCheckAttach: a partial record follows the elected position
	Oldest     cluster.Position      // TaskCheckAttach: the oldest timeline, and the oldest WAL, from which a standby can follow
	Histories  *cluster.HistoryFiles // TaskCheckAttach: see Task.HistoriesTo
	Switch     cluster.LSN           // TaskPromote: where the new timeline begins
	NextXID    uint64                // TaskPromote
	Barrier    cluster.LSN           // TaskSettle
	Port       int                   // of Postgres, if it runs
	Kept       []cluster.RetainedWAL // TaskMaintenance: WAL retained for absent members
	Problems   cluster.Problems      // TaskMaintenance: what the checks found
	Hoard      string                // superseded by Problems
	Barred     string                // TaskMaintenance: the setting that blocks replication from this node
	NoLogin    string                // TaskMaintenance: why pg_hba.conf rejects every client
	Slots      []string              // TaskMaintenance: on the primary, the logical slots that are to survive a failover
	Ending     []string              // TaskMaintenance: on the primary, the other logical slots
	Unready    []string              // TaskMaintenance: on a standby, the primary's slots that would not survive if it won
	Decoding   bool                  // TaskMaintenance: wal_level allows logical slots
	Dormant    bool                  // TaskMaintenance: but there is none, and the first one will write WAL
	Raised     bool                  // TaskMaintenance: a subscription's synchronous_commit was raised
	Full       string                // superseded by Problems
	Holder     string                // likewise
	Ended      Exited                // of a task that failed: why Postgres exited meanwhile
	Differs    []string              // TaskCheckImage
	Lacks      bool                  // TaskCheckImage: the image lacks something that clients use
	Texts      cluster.IndexCheck    // TaskCheckImage: the result of the index check after a collation change
	Rebuild    string                // TaskCheckImage: which indexes pgquorum reindex would rebuild; empty: none
	Stale      string                // TaskCheckImage: the indexes that this primary lacks, because they are not replicated
	Altered    []string              // TaskMaintenance: see cluster.Status
	Advice     []string              // TaskCheckImage, TaskMaintenance: what could be done for the data
	Weak       int                   // TaskCheckImage: how many roles, databases and functions lower synchronous_commit
	NotCopied  []string              // TaskCheckImage: what is not replicated to standbys
	Forged     bool                  // TaskProbeCommits: commits do not wait
	Speed      cluster.SpeedSample   // TaskMeasure
	Unlogged   bool                  // TaskMeasure: there may be unlogged relations
	Keys       KeysResult            // TaskKeys
	Fate       cluster.XactStatus    // TaskXactStatus
	Beside     cluster.Upgraded      // the alternate data directory, if it is complete; zero: none
	Note       string                // TaskDryRunUpgrade: the summary of the dry run; TaskRestore: what would be lost
}

// problems includes those that a shell reports as it did for 0.2.0.
func (r *Result) problems() cluster.Problems {
	l := slices.Clone(r.Problems)
	if r.Full != "" {
		l = append(l, cluster.Problem{Code: cluster.ProblemConnections, Severity: cluster.SeverityCritical, Summary: r.Full, Detail: r.Holder})
	}
	l.Add(cluster.ProblemWALRetained, cluster.SeverityError, r.Hoard, "")
	return l
}

// ErrHalfStarted is the error of a task that restarted Postgres and did not see it ready: it may or may not be running.
var ErrHalfStarted = errors.New("postgres was restarted, and did not become ready in time")

// ErrNeedsWAL is the error of a standby that cannot reach consistency without WAL from an upstream.
var ErrNeedsWAL = errors.New("it needs WAL from the primary first")

// ErrSourceUnreachable is the error of a rewind whose source is unreachable. The rewind is retried if the data is still
// intact.
var ErrSourceUnreachable = errors.New("it will be retried")

// ErrFileAccess is the error of a rewind that has not begun, because Postgres lacks access to a file (PROTOCOL 8.13).
var ErrFileAccess = errors.New("this node's data is unchanged")

// ErrOldDataKept is the error of a clone that would fit if the old data was deleted.
var ErrOldDataKept = errors.New("enlarge the volume, or delete them with `pgquorum make-room` on this node (docs/guides/troubleshooting.md#free-space-for-a-clone)")

// ErrNoSpace is the error of a clone that would not fit even without the old data, by the last measured size.
var ErrNoSpace = errors.New("if you have made the database smaller, `pgquorum make-room` on this node tries again: it DELETES the old data if the copy fits then")
