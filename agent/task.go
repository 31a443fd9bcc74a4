// SPDX-License-Identifier: Apache-2.0

package agent

// The machine only decides. Whatever touches Postgres or the disk is a task: the machine emits a Task, the shell runs
// it (node/task_*.go, or the simulator), and a Done event brings back its Result. This file is the contract
// between the two sides.
//
// All kinds of task share one Task and one Result, and leave the fields that they do not use zero. So the comment on
// each field names the kinds that use it. The names of the kinds and the fields have been released, and cannot change.

import (
	"errors"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/walmark"
)

// TaskKind is what a task does. Its value is the task's name in the log, the metrics and the history's timings. Twelve
// kinds have another name there than in Go. Both have been released, so both stay.
type TaskKind string

// The foreground tasks. They change Postgres or its data, so only one runs at a time. Package cluster names those that
// operators see as the state of a node.
const (
	// TaskKill kills Postgres, and waits until no process is left (PROTOCOL 4.5.b).
	TaskKill TaskKind = "kill"
	// TaskStop shuts Postgres down cleanly, and inspects the data directory.
	TaskStop TaskKind = "stop"
	// TaskFence disconnects a running standby from its upstream, waits until its WAL receiver has exited, and reads
	// the end of WAL (PROTOCOL 5.2.b).
	TaskFence TaskKind = "fence"
	// TaskInspect inspects the data directory and, if Postgres is down, reads the end of WAL.
	// Its released name in the log and the metrics is "look".
	TaskInspect TaskKind = "look"
	// TaskInit creates the data of a new cluster on its founder, by initdb or from a backup.
	TaskInit = TaskKind(cluster.TaskInit)
	// TaskPrepare prepares the founder's data for the cluster.
	TaskPrepare = TaskKind(cluster.TaskPrepare)
	// TaskStartStandby starts Postgres in recovery.
	TaskStartStandby = TaskKind(cluster.TaskStartStandby)
	// TaskStartPrimary starts Postgres read-write. Its gate, the rules in pg_hba.conf that reject clients, is closed.
	TaskStartPrimary = TaskKind(cluster.TaskStartPrimary)
	// TaskPromote promotes Postgres, with its gate closed.
	TaskPromote TaskKind = "promote"
	// TaskAdmit opens the primary's gate.
	TaskAdmit TaskKind = "admit"
	// TaskSettle carries out a change of the synchronous standbys, and proves that it is in force (PROTOCOL 3.3.a).
	TaskSettle TaskKind = "settle"
	// TaskSetUpstream has a running standby stream from another server.
	// Its released name in the log and the metrics is "order".
	TaskSetUpstream TaskKind = "order"
	// TaskClone replaces the data with a base backup of another node.
	TaskClone = TaskKind(cluster.TaskClone)
	// TaskRewind runs pg_rewind against the primary.
	TaskRewind = TaskKind(cluster.TaskRewind)
	// TaskSwitchover stops the primary so that its successor gets all WAL (PROTOCOL 10.1.e).
	// Its released name in the log and the metrics is "handover".
	TaskSwitchover TaskKind = "handover"
	// TaskCheckpoint writes a checkpoint, so that the shutdown of a switchover is short (PROTOCOL 10.1.a).
	TaskCheckpoint TaskKind = "checkpoint"
	// TaskCopyUnlogged sends the unlogged relations of the stopped primary to other nodes (PROTOCOL 10.11).
	TaskCopyUnlogged TaskKind = "copy_unlogged"
	// TaskUpgrade runs pg_upgrade, or receives another node's upgraded data (PROTOCOL 20.5). The result becomes the
	// alternate data directory: a second one, beside the one in use.
	TaskUpgrade TaskKind = "upgrade"
	// TaskInstall puts the alternate data directory in place of the one in use (PROTOCOL 20.7).
	TaskInstall TaskKind = "install"
)

// The background tasks. They run beside each other, and beside the foreground task.
const (
	// TaskCheckAttach reads what decides whether a peer may stream from this node, and terminates the peer's older WAL
	// sender.
	TaskCheckAttach TaskKind = "check_attach"
	// TaskWatchFlush reports this standby's flush position, as FlushSeen.
	TaskWatchFlush TaskKind = "watch_flush"
	// TaskMaintenance maintains slots, roles and settings, and looks for problems.
	// Its released name in the log and the metrics is "keep_house".
	TaskMaintenance TaskKind = "keep_house"
	// TaskFirstCheckpoint writes a checkpoint on a new primary, so that other nodes can be rewound to it.
	TaskFirstCheckpoint TaskKind = "first_checkpoint"
	// TaskConfirmClone deletes the data directory that a clone has replaced.
	TaskConfirmClone TaskKind = "confirm_clone"
	// TaskResume resumes paused replay, and terminates the queries that block it (PROTOCOL 5.5.g).
	TaskResume TaskKind = "resume_replay"
	// TaskCloseGate closes a standby's gate, before its promotion or while its lock table is full.
	TaskCloseGate TaskKind = "close_gate"
	// TaskOpenGate opens a standby's gate again.
	TaskOpenGate TaskKind = "open_gate"
	// TaskMakeBallast creates the ballast, a file that reserves disk space for a promotion (PROTOCOL 12.5).
	TaskMakeBallast TaskKind = "make_ballast"
	// TaskReclaimWAL writes a checkpoint, after which old WAL can be removed (PROTOCOL 12.11.a), or a standby can tell
	// whether a page is damaged (PROTOCOL 24.2). It has nothing to do with `pgquorum make-room`, although
	// its released name in the log and the metrics is "make_room".
	TaskReclaimWAL TaskKind = "make_room"
	// TaskSetReadOnly refuses new writes or accepts them again, and terminates sessions (PROTOCOL 3.6, 12.11).
	// Its released name in the log and the metrics is "writes".
	TaskSetReadOnly TaskKind = "writes"
	// TaskCheckImage compares the versions in the image with those of the data, and checks indexes (PROTOCOL 5.4.e).
	// Its released name in the log and the metrics is "compare".
	TaskCheckImage TaskKind = "compare"
	// TaskXactStatus looks up whether a transaction was committed (PROTOCOL 17).
	// Its released name in the log and the metrics is "fate".
	TaskXactStatus TaskKind = "fate"
	// TaskDryRunUpgrade checks this node's settings with the new version, and upgrades a copy of its data
	// (PROTOCOL 20.4). Its released name in the log and the metrics is "rehearse".
	TaskDryRunUpgrade TaskKind = "rehearse"
	// TaskRestore restores a backup as the alternate data directory, or only plans that (PROTOCOL 25.2).
	TaskRestore TaskKind = "restore"
	// TaskCheckAlternate reads the alternate data directory that is kept for a rollback (PROTOCOL 20.13).
	// Its released name in the log and the metrics is "check_other".
	TaskCheckAlternate TaskKind = "check_other"
	// TaskDropAlternate deletes the alternate data directory.
	// Its released name in the log and the metrics is "drop_other".
	TaskDropAlternate TaskKind = "drop_other"
	// TaskAnalyze collects the statistics that pg_upgrade did not transfer.
	TaskAnalyze TaskKind = "analyze"
	// TaskProbeCommits checks that commits wait for standbys (PROTOCOL 3.8).
	TaskProbeCommits TaskKind = "probe_commits"
	// TaskMeasure times the disk and the links (PROTOCOL 26.2).
	TaskMeasure TaskKind = "measure"
	// TaskKeys puts rotated certificates and passwords into force (PROTOCOL 9.14).
	TaskKeys TaskKind = "keys"
	// TaskMarkWAL stores the mark: a record, outside the data directory, of how far the WAL is on disk (PROTOCOL 9.18).
	TaskMarkWAL TaskKind = "mark_wal"
	// TaskInitUpgradeTarget initialises an empty data directory of the new version (PROTOCOL 20.4).
	// Its released name in the log and the metrics is "make_new".
	TaskInitUpgradeTarget TaskKind = "make_new"
)

// taskDescriptions are shown in the status while a task runs. Background tasks are not shown.
var taskDescriptions = map[TaskKind]string{
	TaskKill:         "killing Postgres",
	TaskStop:         "stopping Postgres",
	TaskFence:        "disconnecting from the last primary",
	TaskInspect:      "reading the data directory",
	TaskInit:         "initialising the new database",
	TaskPrepare:      "preparing the data for the cluster",
	TaskStartStandby: "starting Postgres as a standby",
	TaskStartPrimary: "starting Postgres as the primary",
	TaskPromote:      "promoting Postgres",
	TaskAdmit:        "admitting clients",
	TaskSettle:       "changing the synchronous standbys",
	TaskSetUpstream:  "connecting to the primary",
	TaskClone:        "copying the data",
	TaskRewind:       "rewinding the data",
	TaskSwitchover:   "switching over to another node",
	TaskCheckpoint:   "writing a checkpoint before the switchover",
	TaskCopyUnlogged: "copying the unlogged tables",
	TaskUpgrade:      "upgrading the data",
	TaskInstall:      "putting the other data directory in place",
}

// isBackground reports whether a task of this kind may run concurrently with others.
func (k TaskKind) isBackground() bool {
	switch k {
	case TaskCheckAttach, TaskWatchFlush, TaskMaintenance, TaskFirstCheckpoint, TaskConfirmClone, TaskResume,
		TaskCloseGate, TaskOpenGate, TaskMakeBallast, TaskReclaimWAL, TaskSetReadOnly, TaskCheckImage, TaskXactStatus,
		TaskDryRunUpgrade, TaskRestore, TaskCheckAlternate, TaskDropAlternate, TaskAnalyze, TaskProbeCommits,
		TaskMeasure, TaskKeys, TaskMarkWAL, TaskInitUpgradeTarget:
		return true
	default:
		return false
	}
}

// Settings are the Postgres settings that the cluster decides.
type Settings struct {
	Names   []string // the standbys in synchronous_standby_names
	K       int      // how many of them a commit waits for
	Awaited []string // the slots of the standbys for which logical consumers wait (PROTOCOL 12.8)
	Async   bool     // synchronous_commit defaults to local
	FastWAL bool     // wal_init_zero=off, which shortens a promotion (PROTOCOL 12.2.b)
}

// Task is one piece of work on Postgres. The first four fields are set for every kind.
type Task struct {
	ID    uint64 // by which Done, Progress and Cancel refer to it
	Kind  TaskKind
	Limit time.Duration // after which the shell ends it
	Epoch cluster.Epoch // in which it was started

	// Timeline is that of the present epoch, for the kinds that start, promote, rewind or watch Postgres. For
	// TaskStartStandby and TaskSetUpstream it is zero while Lineage is not known, and in a catch-up it is the
	// upstream's. For TaskUpgrade and TaskRestore it is the one on which the new data begins.
	Timeline cluster.Timeline
	// Parent is for TaskPromote, TaskStartStandby and TaskCheckAttach on an elected node. The numbers between it and
	// Timeline get placeholder history files, so that a promotion can only take Timeline (PROTOCOL 5.6.b). Zero: none
	// do.
	Parent  cluster.Timeline
	Elected cluster.Position // TaskPromote: where the new timeline must begin
	// Settings are put into force by TaskCloseGate, TaskPromote, TaskStartPrimary and TaskSettle. TaskMaintenance and
	// TaskProbeCommits take them as those that should be in force.
	Settings  Settings
	FromZero  bool // TaskSettle: commits have waited for no standby so far (PROTOCOL 3.3.e)
	FromAsync bool // TaskSettle: sessions may still run in async mode (PROTOCOL 3.3.f)

	// Consumers is for a TaskSwitchover before an upgrade: how long the consumers of logical slots get for the last
	// changes (PROTOCOL 20.12).
	Consumers time.Duration

	// Host and Port are the source of TaskClone and TaskRewind, and the upstream of TaskSetUpstream. A TaskStartStandby
	// has an upstream only if the data may need its WAL to become consistent.
	Host string
	Port int
	App  string // with an upstream: this standby's application_name
	Slot string // TaskCheckAttach: the peer's replication slot, whose WAL sender is terminated
	// Slots are, for TaskSwitchover, those whose WAL senders must send the shutdown record. For TaskMaintenance they
	// are the logical slots whose copies on the standbys have to be checked or made ready. For TaskAdmit they are
	// the last primary's logical slots that this one lacks, as far as it has heard.
	Slots     []string
	Unawaited []string // TaskSwitchover: further slots whose WAL senders are kept, but not waited for
	// Peer is the node that has asked, for TaskCheckAttach, TaskXactStatus, TaskDryRunUpgrade and TaskRestore. For
	// TaskCheckpoint it is the switchover's target. For TaskUpgrade it is the node from which the upgraded data is
	// received, or zero if this node runs pg_upgrade.
	Peer  cluster.Incarnation
	Claim cluster.Position // TaskCheckAttach: where Peer says that its WAL ends
	// CatchUp is for TaskCheckAttach and TaskSetUpstream: during an election, a candidate fetches WAL from another
	// standby (PROTOCOL 5.4.c).
	CatchUp bool
	// FedElsewhere are, for TaskMaintenance, the slots of standby clusters that are in use on other members (PROTOCOL 23.16).
	FedElsewhere []string
	// Members are those for whom replication slots keep WAL (PROTOCOL 12.4). TaskStartStandby, TaskStartPrimary and
	// TaskMaintenance create those slots.
	Members []cluster.SlotTarget
	System  cluster.SystemID // TaskClone, TaskRewind, TaskInstall, TaskMarkWAL: the cluster's system identifier
	// Keep makes TaskClone and TaskInstall keep the replaced data directory for a rollback (PROTOCOL 20.7). For
	// TaskInitUpgradeTarget and TaskUpgrade it means that a copy of the data is upgraded (PROTOCOL 20.15).
	Keep    bool
	Standby bool // TaskCloseGate: no promotion follows, so Postgres keeps the settings of a standby
	GivenUp bool // TaskClone: the old data may be deleted first, if the copy does not fit beside it (PROTOCOL 8.5.a)
	// Lineage is the history of Timeline. TaskStartStandby, TaskSetUpstream and TaskPromote move WAL files that do not
	// belong to it aside (PROTOCOL 5.5.f).
	Lineage cluster.History
	// Floor is stored by TaskClone and TaskRewind before they replace any WAL. It is the position that the node must
	// regain before it counts in an election (PROTOCOL 8.4).
	Floor cluster.Position
	// Fork is, for TaskClone and TaskRewind, where this node's WAL leaves the cluster's history, or zero if that is not
	// known. For a TaskCheckAttach before the promotion it is the elected end of WAL.
	Fork   cluster.LSN
	WentOn cluster.Epoch // TaskClone, TaskRewind: the first epoch that lacks this node's WAL after Fork
	Lossy  bool          // TaskClone, TaskRewind: commits after Fork may have been acknowledged
	// Primary means, for TaskMaintenance and TaskCheckImage, that this is the primary. For TaskStartStandby it means
	// that the promotion follows, and for TaskKeys that the passwords are set too.
	Primary bool

	// Patience is how long TaskStop waits for sessions to end by themselves, in a smart shutdown. For TaskCheckpoint it
	// is how long Peer may first fill its cache.
	Patience time.Duration
	// Shutdown is how long the fast shutdown of TaskStop or TaskSwitchover may take, if that is more than their usual
	// limit. Postgres is then killed, unless the shutdown has advanced within Idle, and has taken less than Longest.
	Shutdown time.Duration
	Idle     time.Duration
	Longest  time.Duration

	LetGo    bool // TaskPromote, TaskStartPrimary, TaskSetUpstream: delete the ballast first (PROTOCOL 12.5)
	Tight    bool // TaskSetUpstream, TaskMaintenance: the disk is too full for wal_init_zero=off (PROTOCOL 12.2.b)
	Checks   bool // TaskCheckImage: a standby has to check its indexes, so the primary creates amcheck
	Rebuild  bool // TaskCheckImage: an operator has run `pgquorum reindex`
	Upgraded bool // TaskCheckImage, TaskAnalyze: this is the first primary since an upgrade

	Withdrawn bool // TaskCheckImage: stale indexes are out of use, and are to be rebuilt (PROTOCOL 8.6.b)

	// A distant standby gets the timeline history files with the primary's consent, which saves its WAL receiver some
	// round trips (PROTOCOL 5.5.j).
	HistoriesTo cluster.Timeline      // TaskCheckAttach: read those after Claim's, up to this one; zero: none
	Histories   *cluster.HistoryFiles // TaskSetUpstream: store these first

	Unopened bool // TaskWatchFlush: Postgres accepts no connections yet, so the WAL files are read, once

	// KillIfIdle lets TaskSwitchover kill Postgres instead of shutting it down, if all sessions are idle and the target
	// has all WAL (PROTOCOL 10.1.i).
	KillIfIdle bool
	// HoldersLast makes TaskSwitchover end the holders of advisory locks after all other sessions (PROTOCOL 10.1.j).
	HoldersLast bool
	LastWAL     bool // TaskSwitchover: archive the rest of the WAL, because no successor will

	TryCopy   bool                  // TaskCheckpoint: first find out what a TaskCopyUnlogged to Peer would cost
	Receivers []cluster.Incarnation // TaskCopyUnlogged

	GiveUpSlots bool // TaskSwitchover, TaskStop: an operator has accepted the loss of logical slots (PROTOCOL 12.10.b)

	Refuse bool             // TaskSetReadOnly: make new transactions read-only
	End    cluster.Sessions // TaskSetReadOnly: the sessions to terminate
	Since  time.Duration    // TaskSetReadOnly: for how long writes have been refused

	Request     cluster.Request       // TaskXactStatus, TaskDryRunUpgrade, TaskRestore: what Peer has asked for
	Transaction cluster.TransactionID // TaskXactStatus: the one to look up

	// Repair means, for TaskClone, that it replaces damaged data without an operator's command.
	Repair bool
	// Scrubbed is for a TaskClone whose source is known to be clean, or damaged. Postgres then does not verify the
	// checksums of the copy (PROTOCOL 24.6).
	Scrubbed bool

	Keys    KeysTask    // TaskKeys
	Measure MeasureTask // TaskMeasure

	Mark cluster.Position // TaskMarkWAL: the end of a record that is on disk
	// KeepMark is for a TaskClone: the mark shows that the old data is unsound, so it stays until that is replaced.
	KeepMark bool
}

// MeasureTask is what a TaskMeasure does besides timing an fsync. At its limit it returns what it has.
type MeasureTask struct {
	Disk     bool                  // count the durable writes that the disk manages in a second
	Links    []cluster.Incarnation // time a transfer to each of these nodes
	Unlogged bool                  // look for unlogged relations
}

// Result is what a task has found.
//
// A field that names no kind comes from an inspection of the data directory. TaskInspect is one, and TaskStop,
// TaskInit, TaskPrepare, TaskClone, TaskRewind and TaskInstall end with one. TaskFence and TaskSwitchover also report
// the end of WAL.
type Result struct {
	Untouched bool // TaskUpgrade: it has failed before it changed anything

	NoLocks bool // any kind: it has failed because the shared lock table is full (PROTOCOL 12.12)

	Disk      cluster.DiskKind // what the data directory holds; empty: it was not inspected
	System    cluster.SystemID // its system identifier
	DiskTL    cluster.Timeline // that of the last checkpoint, in the control file
	Crashed   bool             // the control file shows no clean shutdown of a primary
	HighestTL cluster.Timeline // the highest in pg_wal
	Base      cluster.History  // TaskPrepare: the timelines before the founder's
	History   cluster.History  // of the newest timeline in the data; nil: not read
	Position  cluster.Position // the end of WAL
	Known     bool             // Position was found
	// Claim stands for Known if the data is not consistent yet. Position is then good enough to ask an upstream for
	// what follows, but not for an election.
	Claim   bool
	Break   walmark.Break // how the WAL fails to continue the mark that TaskMarkWAL has stored
	Backlog uint64        // TaskFence: bytes of WAL that are not replayed yet

	// Flush is what a read-write Postgres has flushed, for TaskPromote, TaskStartPrimary and TaskCheckAttach. It is
	// zero in recovery.
	Flush      cluster.LSN
	HalfRecord bool                  // TaskCheckAttach: a partial record follows the elected position
	Oldest     cluster.Position      // TaskCheckAttach: the oldest timeline and WAL from which a standby can follow
	Histories  *cluster.HistoryFiles // TaskCheckAttach: see Task.HistoriesTo
	Switch     cluster.LSN           // TaskPromote: where the new timeline begins
	NextXID    uint64                // TaskPromote: the next transaction ID at that point
	Barrier    cluster.LSN           // TaskSettle: a record that was acknowledged under the new settings
	Port       int                   // any kind: the port of Postgres; zero: not known

	// Of TaskMaintenance.
	Kept     []cluster.RetainedWAL // WAL retained for absent members
	Problems cluster.Problems      // what the checks found
	Barred   string                // why other nodes could not follow this one, or its pg_hba.conf is wrong
	NoLogin  string                // why pg_hba.conf rejects every client
	Slots    []string              // on the primary: the logical slots that are to survive a failover
	Ending   []string              // on the primary: the other logical slots, which end with its epoch
	Unready  []string              // on a standby: the primary's slots that would not survive if this node won
	Decoding bool                  // wal_level allows logical slots
	Dormant  bool                  // but there is none, and the first one will write WAL
	Raised   bool                  // a subscription's synchronous_commit was raised

	Ended Exited // a TaskStartStandby that has failed: why Postgres exited meanwhile

	Differs   []string           // TaskCheckImage: the versions in which the image differs from the data
	Lacks     bool               // TaskCheckImage: the image lacks something that clients use
	Texts     cluster.IndexCheck // TaskCheckImage: the result of checking the indexes on text after a collation change
	Rebuild   string             // TaskCheckImage: which indexes pgquorum reindex would rebuild; empty: none
	Stale     string             // TaskCheckImage: the indexes in use that this primary lacks, because they are not replicated
	Withdrawn string             // TaskAdmit, TaskCheckImage: such indexes that are out of use until they are rebuilt
	Obstacle  string             // TaskCheckImage: why those need an operator
	Advice    []string           // TaskCheckImage, TaskMaintenance: what could be done for the data
	Weak      int                // TaskCheckImage: how many roles, databases and functions lower synchronous_commit
	NotCopied []string           // TaskCheckImage: what is not replicated to standbys

	Orderly   bool                // TaskSwitchover: Position is the end of all WAL that was inserted, and Task.HoldersLast is met
	Forged    bool                // TaskProbeCommits: commits do not wait, so an acknowledgement was forged
	Speed     cluster.SpeedSample // TaskMeasure
	Unlogged  bool                // TaskMeasure, and a TaskSwitchover that has shut down cleanly: there may be unlogged relations
	CopyTrial CopyTrial           // TaskCheckpoint
	Keys      KeysResult          // TaskKeys
	Fate      cluster.XactStatus  // TaskXactStatus: whether the transaction was committed

	// Beside is the alternate data directory, or zero if there is no complete one. It comes from an inspection, and
	// from TaskUpgrade, TaskRestore and TaskCheckAlternate.
	Beside cluster.Upgraded
	Note   string // TaskDryRunUpgrade: the summary of the dry run; TaskRestore: what would be lost
}

// The shell joins the following errors to the cause of a failure, so most of their texts continue a sentence.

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
var ErrOldDataKept = errors.New("enlarge the volume, or delete them with `pgquorum make-room` on this node " +
	"(docs/guides/troubleshooting.md#free-space-for-a-clone)")

// ErrNoSpace is the error of a clone that would not fit even without the old data, by the last measured size.
var ErrNoSpace = errors.New("if you have made the database smaller, `pgquorum make-room` on this node tries again: " +
	"it DELETES the old data if the copy fits then")
