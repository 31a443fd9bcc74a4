// SPDX-License-Identifier: Apache-2.0

package cluster

// What each node tells the others about itself. A status is not replicated state: it may be lost, late or from another
// version, and the raft leader trusts it only while it is fresh. The JSON keys are released, so some differ from their
// field's name. A number in brackets is a rule of docs/internals/protocol.md.
//
// An epoch is the term of one primary, which serves only while the voters grant it a lease. A node is fenced while it
// streams from no primary, as in an election. Its position is the end of its WAL.

// Role is what a node's Postgres does at the moment (PROTOCOL 1.11).
type Role string

// The roles.
const (
	RoleDown      Role = "down"
	RoleFenced    Role = "fenced"
	RoleFollowing Role = "following"
	RolePromoting Role = "promoting"
	RoleServing   Role = "serving"
)

// Status is what a node broadcasts every 100 ms, and immediately after a change.
type Status struct {
	Role        Role          `json:"role"`
	Epoch       Epoch         `json:"epoch"`
	Promise     Epoch         `json:"promise"` // it acknowledges no WAL, and grants no lease, for a lower epoch
	Position    Position      `json:"position"`
	Known       bool          `json:"known"` // it knows its Position
	Streaming   bool          `json:"streaming"`
	GrantAgeMS  int64         `json:"grant_age_ms"`       // since the last grant for Epoch, less its own doubt (5.10); -1: there was none
	Evidence    *Evidence     `json:"evidence,omitempty"` // its proof that another node's PID 1 has died
	Backlog     uint64        `json:"backlog"`            // bytes of WAL that it has not replayed yet
	ReplayLSN   LSN           `json:"replay_lsn"`
	LagS        *int64        `json:"lag_s,omitempty"`   // the age of a standby's data (PROTOCOL 16.31); nil: unknown
	Leaving     bool          `json:"leaving,omitempty"` // it is shutting down
	Eligible    bool          `json:"eligible"`          // it could be the primary; otherwise WhyNot has the reason
	WhyNot      string        `json:"why_not,omitempty"`
	Serving     bool          `json:"serving"`             // it accepts clients
	Checkpoint  bool          `json:"checkpoint"`          // the checkpoint on the new timeline is done (8.3.c)
	LeaseLeftMS int64         `json:"lease_left_ms"`       // as primary
	LeaseMS     int64         `json:"lease_ms,omitempty"`  // its PGQUORUM_LEASE
	Mode        Mode          `json:"mode,omitempty"`      // its PGQUORUM_DURABILITY
	Task        string        `json:"task,omitempty"`      // the agent's current task, or the description of its last decision
	TaskNote    string        `json:"task_note,omitempty"` // the progress of that task
	Problems    Problems      `json:"problems,omitempty"`
	Said        string        `json:"said,omitempty"`        // output of the user's script that has failed; may contain secrets
	Guarded     bool          `json:"guarded,omitempty"`     // a planned stop waits for the others
	OtherSystem bool          `json:"foreign,omitempty"`     // its data has another system identifier, so it takes no part
	Senders     []Sender      `json:"senders,omitempty"`     // as primary: its WAL senders
	StuckMS     int64         `json:"stuck_ms,omitempty"`    // as primary: how long commits have been blocked, or Postgres unresponsive
	SlowMS      int64         `json:"slow_ms,omitempty"`     // how long its fence took in this outage, if that was slow (5.13)
	Unused      bool          `json:"unused,omitempty"`      // it rests, and nothing happens in its Postgres (5.12)
	ShutMS      int64         `json:"shut_ms,omitempty"`     // as primary: how long the postmaster has accepted no new connection
	StuckWhy    string        `json:"stuck_why,omitempty"`   // why, if the reason is on this node
	RaftMatch   uint64        `json:"raft_match,omitempty"`  // the last index that it has applied
	Port        int           `json:"port,omitempty"`        // of its Postgres
	Image       int           `json:"image,omitempty"`       // the major version of Postgres in its image; zero: its Postgres does not run
	Data        int           `json:"data,omitempty"`        // and that of its data (20.3)
	Upgrading   string        `json:"upgrading,omitempty"`   // progress of a major upgrade, or as standby of its dry run
	Restoring   string        `json:"restoring,omitempty"`   // progress of a restore, or as standby of its part in it
	WasPrimary  bool          `json:"was_primary,omitempty"` // it has been the primary since its PID 1 started
	HeldTwice   bool          `json:"held_twice"`            // its watchdog holds its links too, so they close only when all its processes are dead (6.2.b)
	DiskFree    uint64        `json:"disk_free,omitempty"`   // bytes on the device of the WAL; zero: not known, or none
	Ballast     uint64        `json:"ballast,omitempty"`     // the size of the file that reserves space for a promotion
	Room        DiskPressure  `json:"room,omitempty"`        // disk pressure (12.11)
	DiskLeft    string        `json:"disk_left,omitempty"`   // free space, human-readable; set only if it is low
	Refuses     string        `json:"refuses,omitempty"`     // as primary: why it is read-only, and the remedy (3.6, 12.11)
	Differs     []string      `json:"differs,omitempty"`     // versions that differ from those that wrote the data (5.4.e)
	Lacks       bool          `json:"lacks,omitempty"`       // one of them is a missing library that clients call (5.4.f)
	Barred      bool          `json:"barred,omitempty"`      // a setting or a missing slot blocks replication from it (12.2.d); see Problems
	NoLogin     string        `json:"no_login,omitempty"`    // why its pg_hba.conf rejects every client
	Texts       IndexCheck    `json:"texts,omitempty"`       // whether its collations match its indexes (5.4.g)
	NotCopied   []string      `json:"not_copied,omitempty"`  // as primary: what is not replicated, such as an extension's indexes
	Checks      bool          `json:"checks,omitempty"`      // as primary: standbys can check their indexes (5.4.g)
	Advice      []string      `json:"advice,omitempty"`      // as primary: recommended and running maintenance
	Weak        int           `json:"weak,omitempty"`        // as primary: roles, databases and functions that lower synchronous_commit (3.7.b)
	Copying     bool          `json:"copying,omitempty"`     // it is being cloned, or has not streamed since
	Kept        []RetainedWAL `json:"kept,omitempty"`        // WAL retained for disconnected members
	Slots       []string      `json:"slots,omitempty"`       // as primary: the logical slots that are to survive a failover (12.7)
	Ending      []string      `json:"ending,omitempty"`      // as primary: the logical slots that will not
	Unready     []string      `json:"unready,omitempty"`     // as standby: the primary's Slots that would not survive if this node won (12.9)
	Synced      []string      `json:"synced,omitzero"`       // as standby: the primary's Slots that would survive; 0.4.0 needs an empty list for none
	Archive     *Archive      `json:"archive,omitempty"`     // the backups; nil: this node makes none
	Archived    *Archived     `json:"archived,omitempty"`    // the archive of the user's archive_command; nil: this node has none

	Disk DiskBudget `json:"disk,omitzero"` // its verdict on all its volumes (12.14)

	BackupsExpected bool `json:"backups_expected,omitempty"` // it makes backups, or should (19.15)

	Config     *ConfigStatus `json:"config,omitempty"`     // nil: not known, or not replicated yet (21)
	Keys       uint64        `json:"keys,omitempty"`       // the generation of the passwords in its data; zero: not known, or never rotated (9.14)
	Started    uint64        `json:"started,omitempty"`    // its applied index when Postgres was last started (22)
	Switchover string        `json:"switchover,omitempty"` // as primary: the phase of a switchover in progress, human-readable

	NextXID uint64      `json:"next_xid,omitempty"` // as primary: the ID after that of the newest finished transaction; zero: not known
	Stale   StaleChecks `json:"stale,omitzero"`

	DataCopy int `json:"data_copy,omitempty"` // 1 when PID 1 starts, and one more with each finished clone

	Scrub  Scrub  `json:"scrub,omitzero"`
	Repair Repair `json:"repair,omitzero"`

	Speed Speed `json:"speed,omitzero"`

	ClosedPorts []Incarnation `json:"closed_ports,omitempty"` // the nodes to whose Postgres its last connection has failed (10.7)
	PortClosed  bool          `json:"port_closed,omitempty"`  // the other nodes have long failed to connect to its own

	NotCompared string `json:"not_compared,omitempty"` // the line of Advice that says why its image could not be compared with the data

	Holds Holding `json:"holds,omitempty"`

	NoGrantYet bool `json:"no_grant_yet,omitempty"` // it has granted no lease since its PID 1 started (10.4)

	Feeds []string `json:"feeds,omitempty"` // the slots of standby clusters' nodes that stream from it, and have caught up (23.16)

	Degrade  *Degrade      `json:"degrade,omitempty"`  // its PGQUORUM_DEGRADE; nil: its release does not say
	Missing  []Incarnation `json:"missing,omitempty"`  // the members of the durability set that it finds gone (3.4.b)
	Unsteady []Incarnation `json:"unsteady,omitempty"` // the other data voters that it has lost a short while ago (3.4.c)

	// These find clocks that are wrong. That is only reported: no decision depends on the time of day (4.11).
	SentMS  int64                 `json:"sent_ms,omitempty"`  // Unix time by its clock
	AheadMS map[Incarnation]int64 `json:"ahead_ms,omitempty"` // the peers whose clocks are far ahead of its own, and by how much at least
}

// Holding is what a node has in place of the cluster's present data (PROTOCOL 20.14). It is empty if the node has that
// data, or has not looked yet.
type Holding string

// The holdings.
const (
	HoldsNothing    Holding = "nothing"
	HoldsSuperseded Holding = "superseded" // data that an upgrade, a restore or a rollback has replaced
	HoldsUpgraded   Holding = "upgraded"   // the result of a pg_upgrade with which no epoch has begun
	// HoldsDiscontinued is the present data, with WAL that was reset or has lost its end (PROTOCOL 9.18).
	HoldsDiscontinued Holding = "discontinued"
)

// StaleChecks are the checks of a running Postgres that have had no result for too long. Only reports depend on them,
// and no decision.
type StaleChecks struct {
	Poll   bool `json:"poll,omitempty"` // of positions and WAL senders
	Config bool `json:"config,omitempty"`
	Files  bool `json:"files,omitempty"`
}

// NotCompared begins the Advice of a node that could not compare its image with the data (PROTOCOL 5.4.e).
const NotCompared = "could not compare this image with the data"

// CandidatePenalty counts the ways in which this node would be a worse primary than the last one (PROTOCOL 5.4.e).
func (s *Status) CandidatePenalty() int {
	n := len(s.Differs) + len(s.Unready)
	if s.Disk.Short != "" {
		n++
	}
	if s.Speed.Slow() {
		n++
	}
	if s.PortClosed {
		n++
	}
	if s.Damaged() {
		n += damagePenalty
	}
	return n
}

// IndexCheck is the result of checking the indexes on collatable columns against the collations of a node's image
// (PROTOCOL 5.4.g).
type IndexCheck string

// The results of the index check.
const (
	IndexCheckNotNeeded   IndexCheck = ""             // the collation versions match those that built the indexes
	IndexCheckUnavailable IndexCheck = "unknown"      // they differ, and the indexes cannot be checked
	IndexCheckPending     IndexCheck = "unchecked"    // they differ, and the check has not finished
	IndexCheckPassed      IndexCheck = "in order"     // they differ, but all indexes are in order
	IndexCheckFailed      IndexCheck = "out of order" // they differ, and queries may miss rows
)

// MissesRows reports whether queries may miss rows.
func (t IndexCheck) MissesRows() bool { return t == IndexCheckPending || t == IndexCheckFailed }

// Task is an agent task, as in Status.Task. Those declared here are shown to operators as the state of a node.
type Task string

// The tasks that are shown as a node's state.
const (
	TaskInit         Task = "init"
	TaskPrepare      Task = "prepare"
	TaskStartStandby Task = "start_standby"
	TaskStartPrimary Task = "start_primary"
	TaskClone        Task = "clone"
	TaskRewind       Task = "rewind"
)

// Sender is one WAL sender of the primary.
type Sender struct {
	App    string `json:"app"`
	Flush  LSN    `json:"flush"`
	Replay LSN    `json:"replay"`
	State  string `json:"state"`
	Sync   string `json:"sync"`
}
