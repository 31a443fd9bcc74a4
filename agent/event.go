// SPDX-License-Identifier: Apache-2.0

package agent

// Events are all that a Machine learns of the world: the passing of time, raft's progress, links and messages, the ends
// of tasks, and operators' requests. Those named ...Seen come from checks that the shell runs by itself. Each of them
// replaces the last one of its kind.

import (
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// Event is something that has happened. Step gets the time separately.
type Event interface{ event() }

// The events.
type (
	// Tick says only that time has passed. It comes at each beat, and more often during a change.
	Tick struct {
		Beat bool // it is the periodic one, at the machine's Pace
	}
	// Stalled: the machine was not stepped for StallThreshold or more, until now. It precedes the event that was due.
	Stalled struct{ For time.Duration }
	// Applied: a log entry or a snapshot has changed the replicated state.
	Applied struct {
		Index  uint64 // in raft's log
		State  *cluster.State
		Events []cluster.Event // what the entry has done, for the log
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
		HeldTwice bool   // its watchdog holds the socket too, so a close means that all its processes are dead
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
	// Mismatched: a peer answers, and has no link because the two do not belong together. An empty Mismatch clears
	// that.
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
	// Observed is the result of a poll of Postgres, several times a second while it runs.
	Observed struct{ PG Facts }
	// Unanswered: Postgres accepts connections, and has not answered a poll for this long.
	Unanswered struct {
		For  time.Duration
		Hung time.Duration // for how much of that time one of its processes has waited for a disk
	}
	// PostgresAbsent: no Postgres process has existed for a while.
	PostgresAbsent struct{}
	// FlushSeen is how far this standby has flushed its WAL. It comes from a TaskWatchFlush.
	FlushSeen struct{ Position cluster.Position }
	// Exited: Postgres has exited unexpectedly.
	Exited struct {
		Why string
		// Refused: no standby with this image can replay the next record. Only a clone that starts after it helps
		// (PROTOCOL 8.6).
		Refused bool

		OutOfMemory bool          // the kernel's OOM killer ended one of its processes
		Shutdown    time.Duration // how long it had been shutting down
	}
	// SpaceSeen is the free space for WAL.
	SpaceSeen struct{ Space cluster.Space }
	// TablespacesSeen is what is wrong with the directories of tablespaces. Unfit: this node must not run as a standby
	// with them (PROTOCOL 8.7).
	TablespacesSeen struct {
		Defect string
		Unfit  bool
	}
	// FilesSeen lists files whose permissions would make a rewind, clone or base backup fail (PROTOCOL 8.13).
	FilesSeen struct{ Denied []string }
	// EntranceSeen lists what keeps the clients of gateways from the primary, as far as this node can tell (PROTOCOL 16.51).
	EntranceSeen struct{ Problems cluster.Problems }
	// SessionsEnded reports, for the history, that this node has ended the sessions of a gateway that is gone (PROTOCOL 16.55).
	SessionsEnded struct{ Cause cluster.InterruptionCause }
	// LogSeen counts the lines that the container's log has lost since its reader last caught up (PROTOCOL 4.10).
	LogSeen struct{ Dropped uint64 }
	// RotationSeen says what is left to do in a rotation of secrets, if anything (PROTOCOL 9.17).
	RotationSeen struct{ Unfinished string }
	// StaleSeen names the checks that have had no result for too long.
	StaleSeen struct{ Checks cluster.StaleChecks }
	// Killed: a TaskKill has killed every process of Postgres. They no longer execute, but may take a while to exit.
	Killed struct{ ID uint64 }
	// PromiseSaved: a promise is durable.
	PromiseSaved struct{ Epoch cluster.Epoch }
	// Done ends a task. See ErrHalfStarted and ErrSourceUnreachable.
	Done struct {
		ID     uint64
		Err    error
		Result Result
	}
	// Progress reports a task's progress, for the status.
	Progress struct {
		ID   uint64
		Note string
	}
	// OpenTransactions is how many sessions that gateways keep are in a transaction. A switchover waits briefly for
	// them.
	OpenTransactions struct {
		Transactions int
		Unprepared   int // sessions that gateways would prepare for a switchover, and have not yet (PROTOCOL 10.1.h)
		Readers      int // sessions that they would move off this standby before it stops (PROTOCOL 16.29)
	}
	// ArchiveSeen reports the progress of WAL archiving and base backups on this node.
	ArchiveSeen struct{ Archive cluster.Archive }
	// ConfigSeen reports how this node's configuration relates to the cluster's.
	ConfigSeen struct{ Status *cluster.ConfigStatus }
	// WallClock is the time of day. It comes several times a second while a switchover is scheduled.
	WallClock struct{ UnixMS int64 }
	// WatchdogChanged: the watchdog has died, or a new one has started.
	WatchdogChanged struct{ Alive bool }
	// Requested is an operator's request that was made on this node.
	Requested struct{ Request cluster.Request }
	// StopRequested: SIGTERM or SIGINT. A second one skips the switchover.
	StopRequested struct{}
)

func (Tick) event()             {}
func (Stalled) event()          {}
func (Applied) event()          {}
func (Killed) event()           {}
func (Unanswered) event()       {}
func (PostgresAbsent) event()   {}
func (RaftChanged) event()      {}
func (LinkUp) event()           {}
func (LinkDown) event()         {}
func (Removed) event()          {}
func (Mismatched) event()       {}
func (Received) event()         {}
func (Observed) event()         {}
func (FlushSeen) event()        {}
func (Exited) event()           {}
func (SpaceSeen) event()        {}
func (TablespacesSeen) event()  {}
func (LogSeen) event()          {}
func (FilesSeen) event()        {}
func (EntranceSeen) event()     {}
func (SessionsEnded) event()    {}
func (RotationSeen) event()     {}
func (StaleSeen) event()        {}
func (PromiseSaved) event()     {}
func (Done) event()             {}
func (Progress) event()         {}
func (OpenTransactions) event() {}
func (ArchiveSeen) event()      {}
func (ConfigSeen) event()       {}
func (WallClock) event()        {}
func (WatchdogChanged) event()  {}
func (Requested) event()        {}
func (StopRequested) event()    {}

// Facts are the result of polling the running Postgres.
type Facts struct {
	Running   bool
	ReadWrite bool             // it is not in recovery
	Streaming bool             // its WAL receiver streams
	WantsWAL  bool             // replay has used all local WAL and waits for more
	Position  cluster.Position // the end of its flushed WAL
	Replay    cluster.LSN      // how far a standby has replayed
	Backlog   uint64           // bytes of WAL that it has not replayed yet
	NextXID   uint64           // see cluster.Status
	Paused    bool             // somebody has paused replay
	Senders   []cluster.Sender // its WAL senders
	Sessions  int              // of clients
	Stuck     time.Duration    // how long commits have waited without progress
	Mute      time.Duration    // how long it has not answered a poll
	Hung      time.Duration    // how long its disk has not responded
	Shut      time.Duration    // how long the postmaster has accepted no connection because it hangs
	Image     int              // major version in the image
	Data      int              // and of the data

	Committing bool // a process waits for WAL to reach the disk or the standbys

	Cancelled   int    // waits for synchronous replication that clients cancelled since the last poll
	CancelledBy string // the client of the last one; empty: unknown
}
