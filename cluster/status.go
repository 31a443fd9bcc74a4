// SPDX-License-Identifier: Apache-2.0

package cluster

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

// Status is what a node tells all others every 100 ms, and at once when something has changed.
type Status struct {
	Role        Role      `json:"role"`
	Epoch       Epoch     `json:"epoch"`
	Promise     Epoch     `json:"promise"`
	Position    Position  `json:"position"`
	Known       bool      `json:"known"`
	Streaming   bool      `json:"streaming"`
	GrantAgeMS  int64     `json:"grant_age_ms"` // since the last grant for Epoch; -1: there was none
	Evidence    *Evidence `json:"evidence,omitempty"`
	Backlog     uint64    `json:"backlog"`
	ReplayLSN   LSN       `json:"replay_lsn"`
	Leaving     bool      `json:"leaving,omitempty"`
	Eligible    bool      `json:"eligible"`
	WhyNot      string    `json:"why_not,omitempty"`
	Serving     bool      `json:"serving"`              // clients are let in
	Checkpoint  bool      `json:"checkpoint"`           // the checkpoint on the new timeline is done (8.3.c)
	LeaseLeftMS int64     `json:"lease_left_ms"`        // as primary
	LeaseMS     int64     `json:"lease_ms,omitempty"`   // the L that its environment asks for
	Task        string    `json:"task,omitempty"`       // what it is doing: a task of the agent, or its last decision in words
	TaskNote    string    `json:"task_note,omitempty"`  // how far that has come
	Trouble     string    `json:"trouble,omitempty"`    // what needs an operator
	Said        string    `json:"said,omitempty"`       // what the user's script said that caused the trouble; it may quote secrets
	Guarded     bool      `json:"guarded,omitempty"`    // a planned stop waits for the others
	OtherSystem bool      `json:"foreign,omitempty"`    // its data are another Postgres cluster's: it takes no part
	Senders     []Sender  `json:"senders,omitempty"`    // as primary: who streams from it
	StuckMS     int64     `json:"stuck_ms,omitempty"`   // as primary: commits wait without progress, or Postgres answers nothing
	ShutMS      int64     `json:"shut_ms,omitempty"`    // as primary: nobody new gets a session, because the postmaster hangs
	StuckWhy    string    `json:"stuck_why,omitempty"`  // why, if the reason is on this node
	RaftMatch   uint64    `json:"raft_match,omitempty"` // the last index that it has applied
	Port        int       `json:"port,omitempty"`       // of its Postgres
	Image       int       `json:"image,omitempty"`      // the major version of Postgres in its image; zero: its Postgres does not run
	Data        int       `json:"data,omitempty"`       // and that of its data (20.3)
	Upgrading   string    `json:"upgrading,omitempty"`  // as primary: how far an upgrade of the data is
	HeldTwice   bool      `json:"held_twice"`
	DiskFree    uint64    `json:"disk_free,omitempty"` // bytes on the device of the WAL; zero: not known, or none
	Ballast     uint64    `json:"ballast,omitempty"`
	Room        Room      `json:"room,omitempty"`       // what its disk leaves (12.11)
	DiskLeft    string    `json:"disk_left,omitempty"`  // the same in words, if little is left
	Refuses     string    `json:"refuses,omitempty"`    // as primary: why it takes no new writes, and what to do (3.6, 12.11)
	Differs     []string  `json:"differs,omitempty"`    // where its versions are not those that made the data (5.4.e)
	Lacks       bool      `json:"lacks,omitempty"`      // one of these is that what clients call is not there (5.4.f)
	Barred      bool      `json:"barred,omitempty"`     // a setting, a mistake in one, or the lack of a slot keeps other nodes from its Postgres (12.2.d); Trouble names it
	NoLogin     string    `json:"no_login,omitempty"`   // why its pg_hba.conf rejects every client
	Texts       Texts     `json:"texts,omitempty"`      // whether it sorts as the data are sorted (5.4.g)
	NotCopied   []string  `json:"not_copied,omitempty"` // as primary: what standbys do not have, such as an extension's indexes
	Checks      bool      `json:"checks,omitempty"`     // as primary: standbys can check their indexes (5.4.g)
	Advice      []string  `json:"advice,omitempty"`     // as primary: what could be done for the data, and what is being done
	Weak        int       `json:"weak,omitempty"`       // as primary: where synchronous_commit is lowered (3.7.b): so many roles, databases, functions
	Copying     bool      `json:"copying,omitempty"`    // its data are being copied, or have not streamed since
	Kept        []Kept    `json:"kept,omitempty"`       // WAL for members that are away
	Slots       []string  `json:"slots,omitempty"`      // as primary: the logical slots that are to survive a failover (12.7)
	Ending      []string  `json:"ending,omitempty"`     // as primary: the other ones
	Unready     []string  `json:"unready,omitempty"`    // as standby: the primary's Slots that would not survive if this node won (12.9)
	Synced      []string  `json:"synced,omitzero"`      // as standby: the primary's Slots that would survive; nil: its program does not say
	Altered     []string  `json:"altered,omitzero"`     // what ALTER SYSTEM has set here: each a name, "=", and a checksum of the value; nil: not known
	Archive     *Archive  `json:"archive,omitempty"`    // the backups; nil: this node makes none
	Archived    *Archived `json:"archived,omitempty"`   // the archive of the user's archive_command; nil: this node has none

	BackupsExpected bool `json:"backups_expected,omitempty"` // it makes backups, or should (19.15)
}

// NotCompared begins the Advice of a node whose comparison fails (PROTOCOL 5.4.e).
const NotCompared = "could not compare this image with the data"

// Drawbacks is in how many ways this node would be a worse primary than the last one (PROTOCOL 5.4.e).
func (s *Status) Drawbacks() int { return len(s.Differs) + len(s.Unready) }

// Texts says whether the indexes on texts are in order by the collations of a node's image (PROTOCOL 5.4.g).
type Texts string

// What is known of the texts.
const (
	TextsAlike      Texts = ""             // the collations are those that have sorted the data
	TextsUnknown    Texts = "unknown"      // they are others, and the indexes cannot be checked
	TextsUnchecked  Texts = "unchecked"    // likewise, and they are not all checked yet
	TextsInOrder    Texts = "in order"     // likewise, and this makes no difference
	TextsOutOfOrder Texts = "out of order" // readers may miss rows
)

// MissesRows reports whether readers may miss rows.
func (t Texts) MissesRows() bool { return t == TextsUnchecked || t == TextsOutOfOrder }

// Task is a task of the agent as Status.Task has it. These are the ones that operators see as the state of a node.
type Task string

// The tasks that are a state.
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
