// SPDX-License-Identifier: Apache-2.0

package cluster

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
	OpPromote  Op = "promote"
	OpRecover  Op = "recover"
	OpAdd      Op = "member add"
	OpRemove   Op = "member remove"

	OpRestart        Op = "restart"
	OpReload         Op = "reload"
	OpReinit         Op = "reinit"
	OpRotateKeys     Op = "rotate-keys"
	OpConfigSet      Op = "config set"
	OpConfigReset    Op = "config reset"
	OpConfigRollback Op = "config rollback"
	OpHBAAdd         Op = "hba add"
	OpHBARemove      Op = "hba remove"

	// Internal requests between nodes, not available to operators: the peer's facts for `doctor`, the result of a
	// request that was submitted there, the dry run of an upgrade, and the peer's NodeConfig.
	OpFacts         Op = "facts"
	OpRequestResult Op = "order"
	OpDryRunUpgrade Op = "rehearse"
	OpNodeConfig    Op = "node config"
)

// Operation describes an Op for the CLI and the API. Each operation is a subcommand and a request on the local socket.
// The agent executes it and answers with a Response.
type Operation struct {
	Op     Op
	Target bool   // it takes an optional node name
	Names  bool   // it requires a node name
	Asks   bool   // it is read-only, and takes a transaction id
	Loses  bool   // it has the flag --may-lose-commits
	Slots  bool   // it has the flag --may-lose-slots
	Ends   bool   // it has the flags --undo and --finish
	Old    bool   // it takes the id of the cluster that it replaces; without the id it is a dry run
	SQL    bool   // it is also an SQL function
	HTTP   string // its path on port 8008, for POST; empty: it has none
	Help   string // what it does, for the list of commands

	Schedules  bool // it has the flag --at
	Cancels    bool // it has the flag --cancel
	Finishes   bool // it has the flag --finish, but not --undo
	Configures bool // its arguments are a ConfigRequest, and it changes the configuration of Postgres
}

// Operations returns all operations that the agent executes.
func Operations() []Operation {
	return []Operation{
		{Op: OpSwitchover, SQL: true, HTTP: "/switchover", Target: true, Slots: true, Schedules: true, Cancels: true, Help: "switch over to NODE, or to the best standby"},
		{Op: OpFailover, SQL: true, HTTP: "/failover", Loses: true, Help: "elect another primary immediately, without a clean shutdown of the old one"},
		{Op: OpPause, SQL: true, HTTP: "/pause", Help: "pause automatic failover: only commands change the primary"},
		{Op: OpResume, SQL: true, HTTP: "/resume", Help: "resume automatic failover"},
		{Op: OpRestart, SQL: true, HTTP: "/restart", Target: true, Cancels: true, Help: "restart Postgres on all nodes, standbys first, or only on NODE"},
		{Op: OpReload, SQL: true, HTTP: "/reload", Help: "reload the configuration files of Postgres on all nodes"},
		{Op: OpReinit, SQL: true, HTTP: "/reinitialize", Names: true, Loses: true, Help: "clone the standby NODE again"},
		{Op: OpRotateKeys, SQL: true, HTTP: "/rotate-keys", Finishes: true, Help: "replace the cluster's certificates and keys without an outage"},
		{Op: OpAdd, SQL: true, HTTP: "/member/add", Names: true, Help: "allow a new node to join as NODE"},
		{Op: OpRemove, SQL: true, HTTP: "/member/remove", Names: true, Help: "remove NODE, running or not, and keep its data"},
		{Op: OpBackup, SQL: true, HTTP: "/backup", Help: "take a base backup now"},
		{Op: OpUpgrade, Ends: true, Loses: true, Cancels: true, Help: "upgrade the data to the major version of Postgres in the image"},
		{Op: OpReindex, Help: "rebuild the indexes affected by a collation change in the image"},
		{Op: OpMakeRoom, Loses: true, Help: "on a standby that is down for lack of disk space: delete its data and clone it again"},
		{Op: OpTransaction, SQL: true, HTTP: "/transaction/ID", Asks: true, Help: "show whether transaction ID committed, even across a failover"},
		{Op: OpRecover, Old: true, Help: "continue with this node alone, when the others are permanently lost"},
		{Op: OpPromote, Loses: true, Help: "stop following the server in PGQUORUM_FOLLOW, and take writes"},
		{Op: OpConfigSet, SQL: true, Configures: true, Help: "change settings on all nodes"},
		{Op: OpConfigReset, SQL: true, HTTP: "/config/reset", Configures: true, Help: "remove settings from the cluster's configuration, or drop a node's own values"},
		{Op: OpConfigRollback, SQL: true, HTTP: "/config/rollback", Configures: true, Help: "return to the previous version of the configuration, or to VERSION"},
		{Op: OpHBAAdd, SQL: true, HTTP: "/hba/add", Configures: true, Help: "add a rule to pg_hba.conf on all nodes"},
		{Op: OpHBARemove, SQL: true, HTTP: "/hba/remove", Configures: true, Help: "remove a rule from pg_hba.conf on all nodes"},
	}
}

// StoreOperations returns the operations on the key-value store. They bypass the agent (PROTOCOL 18.1). HTTP is the
// method with path and query.
func StoreOperations() []Operation {
	return []Operation{
		{Op: "store put", SQL: true, HTTP: "PUT /store?key=KEY", Help: "set KEY to VALUE, and show its version"},
		{Op: "store get", SQL: true, HTTP: "GET /store?key=KEY", Help: "show the value of KEY"},
		{Op: "store delete", SQL: true, HTTP: "DELETE /store?key=KEY", Help: "delete KEY"},
		{Op: "store list", SQL: true, HTTP: "GET /store?prefix=PREFIX", Help: "list the keys that begin with PREFIX: version, key and value"},
		{Op: "store watch", HTTP: "GET /store?watch&prefix=PREFIX", Help: "list the keys that begin with PREFIX, and then each one that changes"},
	}
}

// Request is an operator's request. It is forwarded to the node that can execute it.
type Request struct {
	ID     uint64   `json:"id"` // set by the node that received it, to match the Response
	Op     Op       `json:"op"`
	Target NodeName `json:"target,omitempty"` // empty: the operator named no node

	Transaction string `json:"transaction,omitempty"` // OpTransaction: see TransactionID; OpRequestResult: the id of the request
	MayLose     bool   `json:"may_lose,omitempty"`    // OpFailover, OpUpgrade, OpMakeRoom, OpReinit, OpPromote: acknowledged commits may be lost
	Undo        bool   `json:"undo,omitempty"`        // OpUpgrade: roll back the last upgrade
	Finish      bool   `json:"finish,omitempty"`      // OpUpgrade: delete the data that is kept for a rollback; OpRotateKeys: stop trusting the old CA
	Old         string `json:"old,omitempty"`         // OpRecover: the id of the cluster that it replaces; empty: a dry run

	MayLoseSlots bool `json:"may_lose_slots,omitempty"` // OpSwitchover: logical slots may be lost
	SettingsOnly bool `json:"settings_only,omitempty"`  // OpDryRunUpgrade: only check this node's settings
	TakeOver     bool `json:"take_over,omitempty"`      // OpBackup: continue in a new folder if another cluster may own the current one

	At     int64          `json:"at,omitempty"`     // OpSwitchover: not now, but at this time, in Unix ms
	Cancel bool           `json:"cancel,omitempty"` // OpSwitchover: cancel the scheduled one; OpRestart, OpUpgrade: end the one in progress
	Config *ConfigRequest `json:"config,omitempty"` // OpConfig..., OpHBA...

	PID uint32 `json:"pid,omitempty"` // the backend whose client a peer is asked for

	Seed string `json:"seed,omitempty"` // OpRotateKeys: the next State.Seed; secret, and set by the node that received the request
}

// Response answers a Request when it has ended.
type Response struct {
	ID  uint64 `json:"id"`
	OK  bool   `json:"ok"`  // the request succeeded
	Msg string `json:"msg"` // the result, or the reason why there is none
}

// NothingDoneSuffix is the suffix of Response.Msg if the request was refused before it changed anything.
const NothingDoneSuffix = "; nothing was done"
