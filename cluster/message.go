// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
)

// Envelope carries one message between nodes, outside of raft (PROTOCOL 2). Exactly one of the pointer fields is set. A
// message changes no replicated state.
type Envelope struct {
	ClusterID string      `json:"cluster"`
	Recovery  uint64      `json:"recovery,omitempty"`
	From      Incarnation `json:"from"`
	Boot      Boot        `json:"boot"`
	Applied   uint64      `json:"applied"`

	Renew    *Renew        `json:"renew,omitempty"`
	Grant    *Grant        `json:"grant,omitempty"`
	Refuse   *Refuse       `json:"refuse,omitempty"`
	Status   *Status       `json:"status,omitempty"`
	Evidence *Evidence     `json:"evidence,omitempty"`
	PgDown   *PgDown       `json:"pg_down,omitempty"`
	Report   *Report       `json:"report,omitempty"`
	CatchUp  *CatchUp      `json:"catch_up,omitempty"`
	Upgrade  *UpgradeOrder `json:"upgrade,omitempty"`
	Proposed *Proposed     `json:"proposed,omitempty"`
	Attach   *Attach       `json:"attach,omitempty"`
	AttachOK *AttachOK     `json:"attach_ok,omitempty"`
	Diverged *Diverged     `json:"diverged,omitempty"`
	Detach   *Detach       `json:"detach,omitempty"`
	Flushed  *Flushed      `json:"flushed,omitempty"`
	Leaving  *Leaving      `json:"leaving,omitempty"`
	Request  *Request      `json:"order,omitempty"`
	Response *Response     `json:"order_end,omitempty"`
	Join     *Join         `json:"join,omitempty"`
	Offer    *Offer        `json:"offer,omitempty"`
	Genesis  *GenesisCopy  `json:"genesis,omitempty"`
}

// Renew asks a voter to extend the primary's lease.
type Renew struct {
	Epoch   Epoch  `json:"epoch"`
	T0      int64  `json:"t0"` // when it was sent, in nanoseconds on the sender's clock
	LeaseMS int64  `json:"lease_ms"`
	Config  uint64 `json:"config"` // VoterConfig.Index of the newest configuration
}

// Grant says yes to a Renew, and repeats it.
type Grant Renew

// Refuse says no to a Renew.
type Refuse struct {
	Epoch   Epoch `json:"epoch"`
	Promise Epoch `json:"promise"`
}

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

// Archive is what a node tells the others about the backups. Times are in seconds since 1970.
type Archive struct {
	// Of the primary, whose node sends the WAL.
	Until    LSN         `json:"until,omitempty"`     // the archive has all WAL before this, in whole files; zero: not known
	Sent     LSN         `json:"sent,omitempty"`      // and up to here with the file that is not complete yet
	LackFrom LSN         `json:"lack_from,omitempty"` // the archive lacks the WAL from here to LackTo, and so does this node: others may have it
	LackTo   LSN         `json:"lack_to,omitempty"`   //
	AgeS     int64       `json:"age_s,omitempty"`     // for how long there has been WAL that the archive lacks
	Order    int64       `json:"order,omitempty"`     // the last order to make a base backup: its number
	Maker    Incarnation `json:"maker,omitempty"`     // who is to carry it out
	Last     *BaseBackup `json:"last,omitempty"`      // the newest one; nil: none, or not known
	Since    int64       `json:"since,omitempty"`     // any moment from here on can be restored
	Asked    int         `json:"asked,omitempty"`     // how often an operator has asked for a base backup
	Tried    int64       `json:"tried,omitempty"`     // when a backup was restored as a trial
	TriedS   int64       `json:"tried_s,omitempty"`   // and how long that took
	Refused  string      `json:"refused,omitempty"`   // the checksum of the address, if that belongs to another cluster (PROTOCOL 19.10)

	Doubt        bool         `json:"doubt,omitempty"`         // the folder may be another cluster's, so nothing is written there (19.13)
	Blocked      string       `json:"blocked,omitempty"`       // the error that keeps any backup from being completed now
	Answers      bool         `json:"answers,omitempty"`       // this version sets Answered
	Answered     int          `json:"answered,omitempty"`      // Asked, as it was when the last backup began that an operator asked for and that has ended
	Failure      string       `json:"failure,omitempty"`       // why that one cannot be restored; empty: it can
	TrialOverdue bool         `json:"trial_overdue,omitempty"` // the last trial restore has failed, or is too long ago
	Claim        ClaimArchive `json:"claim,omitzero"`          // what the agent is to propose

	// Of every node.
	Volume  Volume `json:"volume,omitempty"`
	Failed  string `json:"failed,omitempty"` // why it has given up the order Made
	Oldest  LSN    `json:"oldest,omitempty"` // where its WAL begins; only while the primary lacks some
	KeepS   int64  `json:"keep_s,omitempty"` // for how long it is set to keep backups
	Made    int64  `json:"made,omitempty"`   // the last order that it has carried out, or given up
	Doing   string `json:"doing,omitempty"`  // in words
	Trouble string `json:"trouble,omitempty"`
}

// Volume says whether a node runs on the files on which it saw its cluster write backups last (PROTOCOL 19.12). Empty: it never saw that,
// or the file system does not tell.
type Volume string

// What is known of a volume.
const (
	VolumeOriginal Volume = "original"
	VolumeCopied   Volume = "copied"
)

// BaseBackup is a complete one.
type BaseBackup struct {
	At     int64    `json:"at"`
	Node   NodeName `json:"node"`
	Bytes  int64    `json:"bytes"`
	Stored int64    `json:"stored"`
}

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

// PgDown says that the primary gives up its epoch: its Postgres has ended, or an operator wants another primary.
type PgDown struct {
	Epoch  Epoch       `json:"epoch"`
	Killed bool        `json:"killed"` // its promise is durable and its Postgres has been killed
	Why    string      `json:"why"`
	Cause  Cause       `json:"cause"`
	Target Incarnation `json:"target,omitempty"` // who should be primary next; zero: anybody
	ForMS  int64       `json:"for_ms,omitempty"` // since it lost its lease: without a majority, the election comes much later
}

// CatchUp asks a fenced node to stream from another fenced node up to End, before the election ends.
type CatchUp struct {
	Election uint64      `json:"election"`
	Donor    Incarnation `json:"donor"`
	End      Position    `json:"end"`
}

// Proposed tells a node that the leader has proposed to elect it, so that it can begin to close its gate.
type Proposed struct {
	Elect Elect `json:"elect"`
}

// Attach asks an upstream whether the sender may follow it.
type Attach struct {
	Epoch    Epoch    `json:"epoch"`
	Claim    Position `json:"claim"`              // the end of the sender's WAL
	Election uint64   `json:"election,omitempty"` // for a catch-up in this election
	Clone    bool     `json:"clone,omitempty"`    // to copy the upstream's data; the claim says nothing then
	Rewind   bool     `json:"rewind,omitempty"`   // to rewind to the upstream's history
}

// AttachOK says yes to an Attach. The upstream's Postgres listens on the address of the link's other end.
type AttachOK struct {
	Epoch    Epoch    `json:"epoch"`
	Timeline Timeline `json:"timeline"`
	Port     int      `json:"port"`
	App      string   `json:"app"` // the application_name to use
	Election uint64   `json:"election,omitempty"`
	Clone    bool     `json:"clone,omitempty"`
	Rewind   bool     `json:"rewind,omitempty"`
}

// Diverged says no to an Attach.
type Diverged struct {
	Epoch Epoch  `json:"epoch"`
	Fork  LSN    `json:"fork"`            // where the histories have surely parted
	Retry bool   `json:"retry,omitempty"` // it is only too early: ask again
	Gone  bool   `json:"gone,omitempty"`  // the claim fits, but the upstream does not have the WAL after it any more
	Why   string `json:"why"`
}

// Detach tells the nodes that follow the sender to park their upstream file.
type Detach struct {
	Epoch Epoch  `json:"epoch"`
	Why   string `json:"why"`
}

// Flushed says how much WAL a member of the Set has on disk, measured by its own PID 1 (PROTOCOL 5.7.c).
type Flushed struct {
	Epoch    Epoch    `json:"epoch"`
	Timeline Timeline `json:"timeline"`
	LSN      LSN      `json:"lsn"`
}

// Leaving says that the sender has been told to stop.
type Leaving struct {
	Primary bool `json:"primary"`
}

// Op names an operation that an operator can request.
type Op string

// The operations.
const (
	OpSwitchover Op = "switchover"
	OpPause      Op = "pause"
	OpResume     Op = "resume"

	OpTransaction Op = "transaction"
	OpBackup      Op = "backup"
	OpUpgrade     Op = "upgrade"
	OpReindex     Op = "reindex"
	OpMakeRoom    Op = "make-room"

	OpFailover Op = "failover"
	OpRecover  Op = "recover"
	OpAdd      Op = "member add"
	OpRemove   Op = "member remove"

	// These are no operations: a node asks another one for what it finds around itself, how an order went that was given there, and to
	// rehearse an upgrade.
	OpFacts    Op = "facts"
	OpOrder    Op = "order"
	OpRehearse Op = "rehearse"
)

// Operation is what the command line and the API need to know of an Op. Each operation is a command of the program and a
// request on the local socket. The agent carries it out and answers with a Response.
type Operation struct {
	Op     Op
	Target bool   // it takes the name of a node, which is optional
	Names  bool   // it takes the name of a node, which is not
	Asks   bool   // it changes nothing, and takes the id of a transaction
	Loses  bool   // it has the flag --may-lose-commits
	Slots  bool   // it has the flag --may-lose-slots
	Ends   bool   // it has the flags --undo and --finish
	Old    bool   // it takes the id of the cluster that it ends; without it, it only says what would happen
	SQL    bool   // it is a function in SQL, too
	HTTP   string // its path on port 8008; empty: it is not there
	Help   string // what it does, for the list of commands
}

// Operations are all that the agent carries out.
func Operations() []Operation {
	return []Operation{
		{Op: OpSwitchover, SQL: true, HTTP: "/switchover", Target: true, Slots: true, Help: "hand over to NODE, or to the best standby"},
		{Op: OpFailover, SQL: true, HTTP: "/failover", Loses: true, Help: "elect another primary at once, without a hand-over"},
		{Op: OpPause, SQL: true, HTTP: "/pause", Help: "switch automatic failover off: only your orders change the primary"},
		{Op: OpResume, SQL: true, HTTP: "/resume", Help: "switch automatic failover on again"},
		{Op: OpAdd, SQL: true, HTTP: "/member/add", Names: true, Help: "let a new node join under the name NODE"},
		{Op: OpRemove, SQL: true, HTTP: "/member/remove", Names: true, Help: "take NODE out of the cluster, whether it runs or not; its data stay"},
		{Op: OpBackup, SQL: true, HTTP: "/backup", Help: "make a base backup now, and every day at this hour"},
		{Op: OpUpgrade, Ends: true, Loses: true, Help: "upgrade the data to the major version of Postgres in the image"},
		{Op: OpReindex, Help: "rebuild the indexes that are not in order after an update of the image"},
		{Op: OpMakeRoom, Loses: true, Help: "on a standby that is down for lack of room: delete its data, and copy them anew"},
		{Op: OpTransaction, SQL: true, HTTP: "/transaction/ID", Asks: true, Help: "say whether the transaction ID was committed, although the primary has changed"},
		{Op: OpRecover, Old: true, Help: "go on with this node alone, when the others are lost for ever"},
	}
}

// StoreOperations are those on the store. The agent never hears of them (PROTOCOL 18.1). HTTP is the method with path and query.
func StoreOperations() []Operation {
	return []Operation{
		{Op: "store put", SQL: true, HTTP: "PUT /store?key=KEY", Help: "keep VALUE under KEY, and show its version"},
		{Op: "store get", SQL: true, HTTP: "GET /store?key=KEY", Help: "show the value of KEY"},
		{Op: "store delete", SQL: true, HTTP: "DELETE /store?key=KEY", Help: "delete KEY"},
		{Op: "store list", SQL: true, HTTP: "GET /store?prefix=PREFIX", Help: "list the keys that begin with PREFIX: version, key and value"},
		{Op: "store watch", HTTP: "GET /store?watch&prefix=PREFIX", Help: "list the keys that begin with PREFIX, and then each one that changes"},
	}
}

// Request is what an operator wants. It goes from the command line to the node that can carry it out.
type Request struct {
	ID     uint64   `json:"id"` // set by the operator's node, which finds the Response by it
	Op     Op       `json:"op"`
	Target NodeName `json:"target,omitempty"` // empty: the operator named no node

	Transaction string `json:"transaction,omitempty"` // OpTransaction: see TransactionID; OpOrder: the order's id
	MayLose     bool   `json:"may_lose,omitempty"`    // OpFailover, OpUpgrade, OpMakeRoom: acknowledged commits may be lost
	Undo        bool   `json:"undo,omitempty"`        // OpUpgrade: go back to the data from before the last one
	Finish      bool   `json:"finish,omitempty"`      // OpUpgrade: let them go
	Old         string `json:"old,omitempty"`         // OpRecover: the id of the cluster that it ends; empty: only say what would happen

	MayLoseSlots bool `json:"may_lose_slots,omitempty"` // OpSwitchover: logical slots may be lost
	TakeOver     bool `json:"take_over,omitempty"`      // OpBackup: go on in a new folder, if the present one may be another cluster's
}

// Response answers a Request when it has ended.
type Response struct {
	ID  uint64 `json:"id"`
	OK  bool   `json:"ok"`  // the request was carried out
	Msg string `json:"msg"` // the result, or the reason why there is none
}

// Undone ends the Msg of a Response if the request was refused before anything was done.
const Undone = "; nothing was done"

// Join asks the leader to make the sender a member (PROTOCOL 9.5).
type Join struct {
	Member Member `json:"member"`
}

// GenesisCopy answers an Offer when the cluster exists already. State is the genesis. It is empty if the sender of the offer
// is not part of it: then that node must join instead (PROTOCOL 9.2).
type GenesisCopy struct {
	ClusterID string `json:"cluster_id"`
	State     []byte `json:"state,omitempty"`

	System SystemID `json:"system,omitempty"` // of the cluster's data now; zero: it has none yet
}

// For is the answer to the offer of one node.
func (g GenesisCopy) For(asker Incarnation) *GenesisCopy {
	if s, err := DecodeState(g.State); err != nil || s.Member(asker) == nil {
		g.State = nil
	}
	return &g
}

// Encode writes a message for the wire.
func (e Envelope) Encode() []byte { return mustJSON(e) }

// DecodeEnvelope reads a message from the wire.
func DecodeEnvelope(b []byte) (Envelope, error) {
	var e Envelope
	if err := json.Unmarshal(b, &e); err != nil {
		return Envelope{}, fmt.Errorf("decode message: %w", err)
	}
	return e, nil
}

// MessagePrefix is the prefix of the messages by which transactions are found again.
const MessagePrefix = "pgquorum"

// TransactionSQL is what an application runs in a transaction to get its id (PROTOCOL 17.1).
const TransactionSQL = "SELECT pg_logical_emit_message(true, '" + MessagePrefix + "', t) || '-' || t FROM concat(pg_current_xact_id(), '-', gen_random_uuid()) t"

// uuidLength is that of a UUID in text. Nobody can guess one, so that only those ask about a transaction who know it.
const uuidLength = 36

// TransactionID names a transaction by a message that it wrote into the WAL (PROTOCOL 17.1), as in
// 0/1517210-725-ab5d9044-1bdf-4202-896f-75e68e777938.
type TransactionID struct {
	End  LSN    // where the message ends
	XID  uint64 // of Postgres, which hands it out again if the WAL that tells of it is lost
	Text string // of the message: XID and a UUID
}

// ParseTransactionID reads an id as an application got it from Postgres.
func ParseTransactionID(id string) (TransactionID, error) {
	end, text, _ := strings.Cut(id, "-")
	xid, uuid, _ := strings.Cut(text, "-")
	t := TransactionID{Text: text}
	var err1, err2 error
	t.End, err1 = ParseLSN(end)
	t.XID, err2 = strconv.ParseUint(xid, 10, 64)
	if err1 != nil || err2 != nil || t.XID == 0 || len(uuid) != uuidLength {
		return TransactionID{}, fmt.Errorf("%.100q is not the id of a transaction. Get it within the transaction: %s", id, TransactionSQL)
	}
	return t, nil
}

// Fate is what has become of a transaction.
type Fate struct {
	Known     bool
	Committed bool
	Why       string // not known
}

func (f Fate) String() string {
	switch {
	case !f.Known:
		return f.Why
	case f.Committed:
		return "committed"
	}
	return "not committed"
}
