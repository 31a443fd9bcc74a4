// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"encoding/json"
	"fmt"
)

// Command is one entry of the replicated log; exactly one field beside At is set. PROTOCOL 2.4 lists who may propose each command,
// and its guard: the condition that is checked again when the command is applied.
type Command struct {
	Initialized   *Initialized   `json:"initialized,omitempty"`
	Register      *Register      `json:"register,omitempty"`
	BeginElection *BeginElection `json:"begin_election,omitempty"`
	Elect         *Elect         `json:"elect,omitempty"`
	Promoted      *Promoted      `json:"promoted,omitempty"`
	Admitted      *Admitted      `json:"admitted,omitempty"`
	ChangeD       *ChangeD       `json:"change_d,omitempty"`
	RevertD       *RevertD       `json:"revert_d,omitempty"`
	SettleD       *SettleD       `json:"settle_d,omitempty"`
	ConfirmVoters *ConfirmVoters `json:"confirm_voters,omitempty"`
	SetLease      *SetLease      `json:"set_lease,omitempty"`
	Pause         *Pause         `json:"pause,omitempty"`
	OrderName     *NameOrder     `json:"order_name,omitempty"`
	Store         *StoreCommand  `json:"store,omitempty"`
	FinishUpgrade *FinishUpgrade `json:"finish_upgrade,omitempty"`
	ClaimArchive  *ClaimArchive  `json:"claim_archive,omitempty"`
	MoveArchive   *MoveArchive   `json:"move_archive,omitempty"`

	At int64 `json:"at,omitempty"` // when it was proposed, for people: the clocks of the nodes may differ. In ms since 1970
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

// Cause says why an election was opened (PROTOCOL 5.1).
type Cause string

// The causes.
const (
	CauseLeaseLapsed Cause = "lease_lapsed"  // 5.1.a
	CausePgDown      Cause = "postgres_down" // 5.1.b
	CauseEvidence    Cause = "evidence"      // 5.1.c
	CauseOperator    Cause = "operator"      // 5.1.d
	CauseSwitchover  Cause = "switchover"    // 5.1.d
	CauseNoProgress  Cause = "no_progress"   // 5.1.e
	CauseTimeout     Cause = "timeout"       // 5.1.f
	CauseRecovery    Cause = "recovery"      // 9.10
	CauseUpgrade     Cause = "upgrade"       // 20.5
	CauseUndo        Cause = "undo"          // 20.8
)

// ByOperator reports whether an operator wanted the election: then it takes place in a paused cluster too (PROTOCOL 5.1.g).
func (c Cause) ByOperator() bool {
	return c == CauseOperator || c == CauseSwitchover || c == CauseUpgrade || c == CauseUndo
}

// SilentUnknown is BeginElection.Silent if the outage began before the leader was started. It is longer than clocks have run, so Down is below zero.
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

// Wait says how the leader knows that the old epoch's lease has ended (PROTOCOL 5.3.c).
type Wait string

// The ways to know it.
const (
	WaitLease    Wait = "lease"     // it has waited until then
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
	Forced    bool        `json:"forced,omitempty"` // an operator gives up the commits that the reports do not cover (5.9)

	Upgrade *UpgradedData `json:"upgrade,omitempty"` // the epoch begins with these data (20.6)
	Back    bool          `json:"back,omitempty"`    // it begins with those from before the last upgrade (20.8)
}

// Promoted says that the primary of Epoch runs on its timeline.
type Promoted struct {
	Epoch    Epoch       `json:"epoch"`
	From     Incarnation `json:"from"`
	Timeline Timeline    `json:"timeline"`
	Switch   LSN         `json:"switch"`
	NextXID  uint64      `json:"next_xid"`
}

// Admitted says that clients were let in. It changes nothing but the history.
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

// RevertD takes a pending change back (PROTOCOL 3.3.d).
type RevertD struct {
	Epoch Epoch  `json:"epoch"`
	Rule  RuleID `json:"rule"`
}

// SettleD ends a change: every commit up to Barrier is on as many nodes as X wants.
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

// SetLease changes L, the length of a lease. It is refused if L is not Was any more; zero means any.
type SetLease struct {
	LeaseMS int64  `json:"lease_ms"`
	Was     int64  `json:"was,omitempty"`
	Rule    RuleID `json:"rule,omitempty"`
}

// Pause stops or resumes automatic elections.
type Pause struct {
	Paused bool `json:"paused"`
}

// NameOrder is what an operator has ordered about a name (PROTOCOL 9.13).
type NameOrder struct {
	Name NodeName `json:"name"`
	Out  bool     `json:"out,omitempty"` // its member leaves, and nobody joins under it; else a newcomer may
}

// StoreCommand changes the store, which is no part of the State: package store carries it out (PROTOCOL 18). Without a Key it changes
// nothing: who proposes it wants to know what is true now.
type StoreCommand struct {
	ID     uint64  `json:"id"` // by which the node that was asked finds its request again
	Key    string  `json:"key,omitempty"`
	Value  string  `json:"value,omitempty"`
	Delete bool    `json:"delete,omitempty"` // else it is a put
	If     *uint64 `json:"if,omitempty"`     // only if the key has this version; zero: only if there is no such key
	TTLMS  int64   `json:"ttl_ms,omitempty"` // how long the key stays; zero: until it is deleted
}

// ChangeKind is what a change of members does. Each is one change of raft's configuration. Joint changes are never used.
type ChangeKind string

// The changes of members.
const (
	AddLearner ChangeKind = "add_learner"
	AddVoter   ChangeKind = "add_voter"
	Remove     ChangeKind = "remove"
)

// MemberChange is a change of members. It travels as the context of a change of raft's configuration.
type MemberChange struct {
	Kind   ChangeKind `json:"kind"`
	Member Member     `json:"member"`
	Epoch  Epoch      `json:"epoch"`
	Rule   RuleID     `json:"rule"`
}

// Encode writes a command for the log.
func (c Command) Encode() []byte { return mustJSON(c) }

// Encode writes a change of members for the log.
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

// DecodeMemberChange reads a change of members from the log.
func DecodeMemberChange(b []byte) (MemberChange, error) {
	var c MemberChange
	if err := json.Unmarshal(b, &c); err != nil {
		return MemberChange{}, fmt.Errorf("decode member change: %w", err)
	}
	return c, nil
}

// FinishUpgrade lets the data go that are kept from before the upgrade to System.
type FinishUpgrade struct {
	System SystemID `json:"system,string"`
}
