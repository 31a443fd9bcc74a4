// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"encoding/json"
	"fmt"
)

// The entries of the raft log. An epoch is the term of one primary, which serves only while a majority grants it a
// lease. An Incarnation identifies a node's volume, and a boot is one start of its PID 1. The founder is the node with
// whose data the cluster begins. In an election, each node fences the old primary, that is, stops acknowledging its
// WAL, and reports where its own WAL ends.
//
// A durability (D) says which standbys a commit waits for, and for how many. A change of it is pending until a barrier,
// a WAL record written after the change, has been acknowledged under it.

// Command is one entry of the replicated log; exactly one field beside At is set. PROTOCOL 2.4 lists who may propose
// each command, and its guard: the condition that is checked again when the command is applied.
type Command struct {
	Initialized   *Initialized   `json:"initialized,omitempty"`
	Register      *Register      `json:"register,omitempty"`
	BeginElection *BeginElection `json:"begin_election,omitempty"`
	Elect         *Elect         `json:"elect,omitempty"`
	Promoted      *Promoted      `json:"promoted,omitempty"`
	Admitted      *Admitted      `json:"admitted,omitempty"`
	ChangeD       *ChangeD       `json:"change_d,omitempty"`
	RevertD       *RevertD       `json:"revert_d,omitempty"`
	MergeD        *MergeD        `json:"merge_d,omitempty"`
	SettleD       *SettleD       `json:"settle_d,omitempty"`
	ConfirmVoters *ConfirmVoters `json:"confirm_voters,omitempty"`
	SetLease      *SetLease      `json:"set_lease,omitempty"`
	Pause         *Pause         `json:"pause,omitempty"`
	OrderName     *NameRequest   `json:"order_name,omitempty"`
	Store         *StoreCommand  `json:"store,omitempty"`
	FinishUpgrade *FinishUpgrade `json:"finish_upgrade,omitempty"`
	ClaimArchive  *ClaimArchive  `json:"claim_archive,omitempty"`
	MoveArchive   *MoveArchive   `json:"move_archive,omitempty"`
	ChangeConfig  *ChangeConfig  `json:"change_config,omitempty"`
	Restart       *RestartStep   `json:"restart,omitempty"`
	Schedule      *Schedule      `json:"schedule,omitempty"`
	RotateKeys    *RotateKeys    `json:"rotate_keys,omitempty"`
	Resumed       *Resumed       `json:"resumed,omitempty"`
	Demote        *Demote        `json:"demote,omitempty"`

	At int64 `json:"at,omitempty"` // when it was proposed, in Unix ms; informational, as node clocks may differ
}

// Initialized opens the first epoch on the founder's data.
type Initialized struct {
	From     Incarnation `json:"from"`
	System   SystemID    `json:"system,string"`
	Timeline Timeline    `json:"timeline"`
	Base     History     `json:"base,omitempty"`
}

// Register records the boot of a node (PROTOCOL 1.13).
type Register struct {
	Inc   Incarnation `json:"inc"`
	Boot  Boot        `json:"boot"`
	Boots []Boot      `json:"boots,omitempty"` // all boots of the volume, from the last one that it knew to be registered
	Program
}

// Cause is why an election was opened (PROTOCOL 5.1).
type Cause string

// The causes.
const (
	CauseLeaseLapsed Cause = "lease_lapsed"  // a majority has granted the primary no lease for a whole period (5.1.a)
	CausePgDown      Cause = "postgres_down" // the primary has resigned, usually because its Postgres has exited (5.1.b)
	CauseEvidence    Cause = "evidence"      // every reachable voter has seen the primary's container die (5.1.c)
	CauseOperator    Cause = "operator"      // an operator has asked for a failover (5.1.d)
	CauseSwitchover  Cause = "switchover"    // the primary has handed over (5.1.d)
	CauseNoProgress  Cause = "no_progress"   // the primary runs, but its commits or its Postgres hang (5.1.e)
	CauseTimeout     Cause = "timeout"       // a new primary has not begun to serve in time (5.1.f)
	CauseRecovery    Cause = "recovery"      // an operator has made a new cluster of one survivor (9.10)
	CauseUpgrade     Cause = "upgrade"       // a major upgrade (20.5)
	CauseUndo        Cause = "undo"          // the rollback of one (20.8)
	CauseRestore     Cause = "restore"       // the restore of a running cluster (25.4)
	CauseUndoRestore Cause = "undo_restore"  // the rollback of one (25.6)
)

// ByOperator reports whether an operator requested the election. Such elections also run while failover is paused
// (PROTOCOL 5.1.g).
func (c Cause) ByOperator() bool {
	return c == CauseOperator || c == CauseSwitchover || c == CauseUpgrade || c == CauseRestore || c.Undoes()
}

// SilentUnknown is BeginElection.Silent if the outage began before the raft leader started. It exceeds any Unix time,
// so Down becomes negative.
const SilentUnknown = 1 << 50

// BeginElection opens the election of Epoch.
type BeginElection struct {
	Epoch  Epoch       `json:"epoch"`
	Cause  Cause       `json:"cause"`
	Rule   RuleID      `json:"rule"`
	Detail string      `json:"detail,omitempty"`
	Target Incarnation `json:"target,omitempty"`
	Silent int64       `json:"silent,omitempty"` // for how many ms the primary had been silent, or without a lease
}

// Wait is how the raft leader knows that the old epoch's lease has ended (PROTOCOL 5.3.c).
type Wait string

// The values of Wait.
const (
	WaitLease    Wait = "lease"     // it waited for the lease to expire
	WaitEvidence Wait = "evidence"  // every reporting voter saw the old primary's PID 1 die
	WaitOwnFence Wait = "own_fence" // the old primary itself reported its fence
	WaitNone     Wait = "none"      // there was no lease: a single voter
)

// Elect names the primary of Epoch.
type Elect struct {
	Epoch     Epoch       `json:"epoch"`
	Election  uint64      `json:"election"` // index of the BeginElection
	Candidate Incarnation `json:"candidate"`
	Reports   []Report    `json:"reports"` // sorted by incarnation
	Wait      Wait        `json:"wait"`
	Rule      RuleID      `json:"rule"`
	Reason    string      `json:"reason,omitempty"`
	Forced    bool        `json:"forced,omitempty"` // an operator accepts losing commits that the reports do not cover (5.9)

	Upgrade *UpgradedData `json:"upgrade,omitempty"` // the epoch begins with this upgraded or restored data (20.6, 25.4)
	Back    bool          `json:"back,omitempty"`    // it begins with the data from before the last upgrade (20.8)
}

// Promoted records that the primary of Epoch runs on its own timeline.
type Promoted struct {
	Epoch    Epoch       `json:"epoch"`
	From     Incarnation `json:"from"`
	Timeline Timeline    `json:"timeline"`
	Switch   LSN         `json:"switch"`
	NextXID  uint64      `json:"next_xid"`
}

// Admitted records that the primary began to accept clients. It changes only the history.
type Admitted struct {
	Epoch   Epoch           `json:"epoch"`
	From    Incarnation     `json:"from"`
	Timings []NamedDuration `json:"timings,omitempty"`
}

// ChangeD begins a change of durability (PROTOCOL 3.3).
type ChangeD struct {
	Epoch Epoch      `json:"epoch"`
	D     Durability `json:"d"`
	Rule  RuleID     `json:"rule"`
}

// RevertD reverts a pending change of durability (PROTOCOL 3.3.d).
type RevertD struct {
	Epoch Epoch  `json:"epoch"`
	Rule  RuleID `json:"rule"`
}

// MergeD ends a pending change of durability without a barrier (PROTOCOL 3.3.h).
type MergeD struct {
	Epoch Epoch  `json:"epoch"`
	Rule  RuleID `json:"rule"`
}

// SettleD completes a change of durability: every commit up to Barrier is on as many nodes as X requires.
type SettleD struct {
	Epoch   Epoch       `json:"epoch"`
	From    Incarnation `json:"from"`
	X       Durability  `json:"x"`
	Barrier LSN         `json:"barrier"`
}

// ConfirmVoters drops the older configurations of voters (PROTOCOL 4.6.a).
type ConfirmVoters struct {
	Epoch  Epoch       `json:"epoch"`
	From   Incarnation `json:"from"`
	Config uint64      `json:"config"` // VoterConfig.Index
}

// SetLease changes L, the lease duration. It is rejected if L is no longer Was; zero matches any.
type SetLease struct {
	LeaseMS int64  `json:"lease_ms"`
	Was     int64  `json:"was,omitempty"`
	Rule    RuleID `json:"rule,omitempty"`
}

// Pause stops or resumes automatic elections.
type Pause struct {
	Paused bool `json:"paused"`
}

// NameRequest is an operator's `member add` or `member remove` for a node name (PROTOCOL 9.13).
type NameRequest struct {
	Name NodeName `json:"name"`
	Out  bool     `json:"out,omitempty"` // remove: its member leaves, and no node may join under the name
}

// StoreCommand changes the key-value store, which is not part of State: package store applies it (PROTOCOL 18). Without
// a Key it changes nothing and serves as a barrier for a linearizable read.
type StoreCommand struct {
	ID     uint64  `json:"id"` // matches the result to the request on the proposing node
	Key    string  `json:"key,omitempty"`
	Value  string  `json:"value,omitempty"`
	Delete bool    `json:"delete,omitempty"` // else it is a put
	If     *uint64 `json:"if,omitempty"`     // only if the key has this version; zero: only if there is no such key
	TTLMS  int64   `json:"ttl_ms,omitempty"` // time to live; zero: until deleted
}

// ChangeKind is the kind of a membership change. Each is a single raft configuration change; joint consensus is never
// used.
type ChangeKind string

// The membership changes.
const (
	AddLearner ChangeKind = "add_learner"
	AddVoter   ChangeKind = "add_voter"
	Remove     ChangeKind = "remove"
)

// MemberChange is a membership change. It travels as the context of a raft configuration change.
type MemberChange struct {
	Kind   ChangeKind `json:"kind"`
	Member Member     `json:"member"`
	Epoch  Epoch      `json:"epoch"`
	Rule   RuleID     `json:"rule"`

	Vacates bool `json:"vacates,omitempty"` // Remove: the member's place in the durability set stays (PROTOCOL 9.15)
}

// Encode writes a command for the log.
func (c Command) Encode() []byte { return mustJSON(c) }

// Encode writes a membership change for the log.
func (c MemberChange) Encode() []byte { return mustJSON(c) }

func mustJSON(v any) []byte {
	b, err := json.Marshal(v)
	if err != nil {
		panic(fmt.Sprintf("encode %T: %v", v, err)) // cannot happen: there are only plain values
	}
	return b
}

// DecodeCommand reads a command from the log.
func DecodeCommand(b []byte) (Command, error) {
	var c Command
	if err := json.Unmarshal(b, &c); err != nil {
		return Command{}, fmt.Errorf("decode command: %w", err)
	}
	return c, nil
}

// DecodeMemberChange reads a membership change from the log.
func DecodeMemberChange(b []byte) (MemberChange, error) {
	var c MemberChange
	if err := json.Unmarshal(b, &c); err != nil {
		return MemberChange{}, fmt.Errorf("decode member change: %w", err)
	}
	return c, nil
}

// FinishUpgrade releases the data directory that is kept to roll back the upgrade to System.
type FinishUpgrade struct {
	System SystemID `json:"system,string"`
}
