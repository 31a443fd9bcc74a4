// SPDX-License-Identifier: Apache-2.0

package cluster

import "time"

// An operator's command to the cluster becomes a Request, whether it came from the command line, HTTP or SQL. One
// struct serves all commands, and travels between nodes as JSON. The comment of a field names the operations that use
// it.

// Op names an operation that an operator can request. Package cluster/command describes each.
type Op string

// The operations.
const (
	OpSwitchover Op = "switchover"
	OpPause      Op = "pause"
	OpResume     Op = "resume"

	OpTransaction Op = "transaction"
	OpBackup      Op = "backup"
	OpUpgrade     Op = "upgrade"
	OpRestore     Op = "restore"
	OpReindex     Op = "reindex"
	OpVerify      Op = "verify"
	OpMakeRoom    Op = "make-room"

	OpFailover Op = "failover"
	OpPromote  Op = "promote"
	OpDemote   Op = "demote"
	OpLeave    Op = "leave"
	OpRecover  Op = "recover"
	OpAdd      Op = "member add"
	OpRemove   Op = "member remove"

	OpUseMount  Op = "use mount"
	OpUseClones Op = "use clones"

	OpRestart        Op = "restart"
	OpReload         Op = "reload"
	OpReinit         Op = "reinit"
	OpRotateKeys     Op = "rotate-keys"
	OpConfigSet      Op = "config set"
	OpConfigReset    Op = "config reset"
	OpConfigRollback Op = "config rollback"
	OpHBAAdd         Op = "hba add"
	OpHBARemove      Op = "hba remove"
	OpLogLevel       Op = "log-level"
	OpAcceptSecret   Op = "accept-secret"

	// Internal requests between nodes, not available to operators. In order, they ask a peer for: its checks for
	// `doctor`, the result of a request that was submitted there, the dry run of an upgrade, a restore of a backup into
	// a second directory beside its data, and its NodeConfig.
	OpFacts         Op = "facts"
	OpRequestResult Op = "order"
	OpDryRunUpgrade Op = "rehearse"
	OpRestoreBeside Op = "restore beside"
	OpNodeConfig    Op = "node config"
)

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

	DrainMS int64 `json:"drain_ms,omitempty"` // OpSwitchover: how long open transactions may go on; zero: as the primary is configured

	MayPause        bool `json:"may_pause,omitempty"`         // OpSwitchover: the copy of the unlogged tables may take any time
	MayLoseUnlogged bool `json:"may_lose_unlogged,omitempty"` // OpSwitchover: they may be emptied, if that copy is slow or impossible

	MayStopWrites bool `json:"may_stop_writes,omitempty"` // OpReinit: commits may wait for the clone
	Check         bool `json:"check,omitempty"`           // OpPromote: only list what would differ

	RestoreTo string `json:"restore_to,omitempty"` // OpRestore, OpRestoreBeside: the recovery target. Their other fields are those of OpUpgrade

	PID uint32 `json:"pid,omitempty"` // the backend whose client a peer is asked for

	Epoch Epoch `json:"epoch,omitempty"` // in which a peer is to expect that `pgquorum leave` ends the cluster

	Blocks *Blocks `json:"blocks,omitempty"` // that a peer is asked to read into its cache

	LogLevel string `json:"log_level,omitempty"` // OpLogLevel
	Sealed   string `json:"sealed,omitempty"`    // OpAcceptSecret: the new key, encrypted with the present secret

	Seed string `json:"seed,omitempty"` // OpRotateKeys: the next State.Seed, a secret that the receiving node sets
}

// The range of a planned change's wait for open transactions (PROTOCOL 10.1.c).
const (
	MinDrain = 500 * time.Millisecond
	MaxDrain = 2 * time.Minute
)
