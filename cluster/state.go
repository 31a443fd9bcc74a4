// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"encoding/json"
	"fmt"
	"slices"
	"time"
)

// An epoch is the term of one primary. It begins with an election, and has a timeline of its own. The primary serves
// only while a majority of the voters grants it a lease, whose length is called L. A level is a version of the rules by
// which nodes apply the log. A number in brackets is a rule of docs/internals/protocol.md.

// Phase is how far the current epoch has come (PROTOCOL 2.3).
type Phase string

// The phases of a cluster.
const (
	PhaseBlank     Phase = "blank"     // bootstrapped, no data yet
	PhaseElecting  Phase = "electing"  // an election for the next epoch is open
	PhasePromoting Phase = "promoting" // a primary has been elected and has not promoted yet
	PhasePromoted  Phase = "promoted"  // the primary runs on its timeline
)

// Mode is the durability mode of a cluster (PROTOCOL 3.5).
type Mode string

// The durability modes.
const (
	ModeQuorum Mode = "quorum"
	ModeAsync  Mode = "async"
)

// State is everything that decides who may write. Raft replicates it. Only Apply and ApplyConf make a new one, and they
// never modify their argument: a State never changes once somebody has it.
type State struct {
	Level     int              `json:"format"` // the level in force; named format for programs that predate levels, which accept only 1
	ClusterID string           `json:"cluster_id"`
	Former    []string         `json:"former,omitempty"`   // the clusters from which this one was recovered, oldest first (9.10)
	Seed      string           `json:"seed,omitempty"`     // secret; the passwords inside Postgres and its certificates are derived from it
	Recovery  uint64           `json:"recovery"`           // counts those recoveries
	System    SystemID         `json:"system,string"`      // the system identifier of the present data
	Founder   Incarnation      `json:"founder"`            // the node with whose data the cluster began
	Members   []Member         `json:"members"`            // sorted by incarnation
	Removed   []Incarnation    `json:"removed,omitempty"`  // oldest first; none of them ever becomes a member again (1.3)
	Names     []NameRequest    `json:"names,omitempty"`    // the latest `member add` or `remove` of each name, oldest first (9.13)
	Configs   []VoterConfig    `json:"configs"`            // the confirmed voters, then every later configuration (4.6)
	Base      History          `json:"base"`               // ancestry of the first kept epoch's timeline
	Epochs    []EpochRecord    `json:"epochs"`             // oldest first; the last is the current epoch
	Phase     Phase            `json:"phase"`              // of the current epoch
	Election  Election         `json:"election"`           // set in PhaseElecting only
	D         Durability       `json:"d"`                  // the durability in force
	Pending   *Durability      `json:"pending"`            // the durability that is to come; nil: no change is in progress (3.3)
	Reverting bool             `json:"reverting"`          // the pending change is being reverted
	NeedsCopy bool             `json:"fresh,omitempty"`    // bootstrapped empty: clients wait for the first synchronous standby (9.4)
	Replaced  []SystemID       `json:"replaced,omitempty"` // system identifiers that an upgrade or its rollback has replaced
	WayBack   *UpgradeRollback `json:"way_back,omitempty"` // the data kept to roll back the last upgrade; nil: none
	HighestTL Timeline         `json:"highest_timeline"`   // the highest ever assigned or reported (5.5.a)
	LeaseMS   int64            `json:"lease_ms"`
	LongestMS int64            `json:"longest_lease_ms,omitempty"` // the largest L ever in force, once it changed (4.2)
	Paused    bool             `json:"paused"`                     // automatic failover is off
	FastOff   bool             `json:"fast_off"`                   // PGQUORUM_FAST_FAILOVER=off
	MaxLag    uint64           `json:"max_lag"`                    // bytes; async only
	History   []DecisionRecord `json:"history"`                    // bounded

	Claims        []Claim `json:"claims,omitempty"`         // on the backup repository, oldest first; bounded (19.12)
	ArchiveFolder string  `json:"archive_folder,omitempty"` // suffix of the backup folder since the last takeover (19.13)

	ConfigVersions []ConfigVersion      `json:"config,omitempty"`    // of Postgres' configuration, oldest first; bounded (21.1)
	Restart        *RollingRestart      `json:"restart,omitempty"`   // the last rolling restart (22)
	Scheduled      *ScheduledSwitchover `json:"scheduled,omitempty"` // a switchover that an operator has ordered for later (10.6)
	Keys           *KeyRotation         `json:"keys,omitempty"`      // the rotation of certificates and passwords; nil: there was none (9.14)

	Interruptions []Interruption `json:"interruptions,omitempty"` // oldest first; bounded

	Demoted *Demotion `json:"demoted,omitempty"` // no command follows it (23.12)
}

// Member is one incarnation of a node. An incarnation is the identity of a volume: a node that gets an empty one keeps
// its name, and is another member.
type Member struct {
	Inc         Incarnation `json:"inc"`
	Name        NodeName    `json:"name"`
	Witness     bool        `json:"witness,omitempty"` // it votes, and has no data
	Voter       bool        `json:"voter"`
	Learner     bool        `json:"learner,omitempty"` // it never votes, by its own setting
	Priority    int         `json:"priority"`
	Boot        Boot        `json:"boot"`                  // the last start of its PID 1 that the log has registered
	Past        []Boot      `json:"past,omitempty"`        // earlier boots of this volume, newest last
	Quarantined bool        `json:"quarantined,omitempty"` // it takes no part: rolled back, copied or given up
	GivenUp     Epoch       `json:"given_up,omitempty"`    // the epoch that was forced without this volume's commits; quarantined since (5.9)
	Program                 // what its registered boot runs
}

// VoterConfig is the voters of one raft configuration, sorted, and the index of the entry that made it.
type VoterConfig struct {
	Index  uint64        `json:"index"`
	Voters []Incarnation `json:"voters"`
}

// Durability says which nodes must hold a commit before it is acknowledged (PROTOCOL 3.1.a).
type Durability struct {
	Set  []Incarnation `json:"set"` // sorted; includes the primary
	K    int           `json:"k"`   // acknowledgements needed beside the primary
	Mode Mode          `json:"mode"`
}

// Equal reports whether d and o are the same.
func (d Durability) Equal(o Durability) bool {
	return d.K == o.K && d.Mode == o.Mode && slices.Equal(d.Set, o.Set)
}

// EpochRecord is the term of office of one primary (PROTOCOL 1.4).
type EpochRecord struct {
	Epoch    Epoch       `json:"epoch"`
	Primary  Incarnation `json:"primary"`
	Timeline Timeline    `json:"timeline"`
	Elected  Position    `json:"elected"`          // where it leaves the parent timeline; zero for the first epoch
	Index    uint64      `json:"index"`            // of the Elect entry
	Switch   LSN         `json:"switch,omitempty"` // where the promotion has left that timeline
	NextXID  uint64      `json:"next_xid,omitempty"`
	Promoted bool        `json:"promoted,omitempty"`
	Lossy    bool        `json:"lossy,omitempty"` // commits that were acknowledged before it may be missing
	Root     bool        `json:"root,omitempty"`  // another system's data begins here: the ancestors are in Base alone (PROTOCOL 20)

	// Informational, from LevelTimes on. Times are Unix ms.
	Cause  Cause `json:"cause,omitempty"`  // of its election
	Down   int64 `json:"down,omitempty"`   // when the previous primary was last heard
	Served int64 `json:"served,omitempty"` // when it first accepted clients
}

// Election is an open election (PROTOCOL 5).
type Election struct {
	Epoch  Epoch       `json:"epoch"` // the one whose primary is to be elected
	Index  uint64      `json:"index"` // of the BeginElection entry; it identifies the election
	Cause  Cause       `json:"cause"`
	Target Incarnation `json:"target,omitempty"`
	Down   int64       `json:"down,omitempty"` // as in EpochRecord
}

const (
	historyMax   = 64
	pastBootsMax = 16   // a late message is only a few starts of its container old
	namesMax     = 100  // a cluster has few nodes, and names are used again
	removedMax   = 1000 // without a bound, a node that loses its volume at each restart would fill the state
	epochsMax    = 200
)

// Epoch is the record of the current epoch; zero before the first one.
func (s *State) Epoch() EpochRecord {
	if len(s.Epochs) == 0 {
		return EpochRecord{}
	}
	return s.Epochs[len(s.Epochs)-1]
}

// Member returns the member with that incarnation, or nil.
func (s *State) Member(inc Incarnation) *Member {
	for i := range s.Members { // by index, because a Member is large
		if s.Members[i].Inc == inc {
			return &s.Members[i]
		}
	}
	return nil
}

// MemberNamed returns the member with that name, or nil.
func (s *State) MemberNamed(name NodeName) *Member {
	for i := range s.Members {
		if s.Members[i].Name == name {
			return &s.Members[i]
		}
	}
	return nil
}

// WasRemoved reports whether inc was a member and has been removed; its volume is stale (PROTOCOL 1.3, 9.7).
func (s *State) WasRemoved(inc Incarnation) bool { return slices.Contains(s.Removed, inc) }

// NameOf returns the node name of an incarnation, for messages.
func (s *State) NameOf(inc Incarnation) NodeName {
	if m := s.Member(inc); m != nil {
		return m.Name
	}
	if inc == 0 {
		return "nobody"
	}
	return NodeName("former-" + inc.String())
}

// Primary is the incarnation of the current epoch's primary; zero before the first epoch.
func (s *State) Primary() Incarnation { return s.Epoch().Primary }

// Lease is the length of the primary's lease, which the protocol calls L (PROTOCOL 4.1).
func (s *State) Lease() time.Duration { return time.Duration(s.LeaseMS) * time.Millisecond }

// LongestLease is the largest L that was ever in force. No grant that a node made before a restart used a longer lease:
// the entry that raised L is older in the log than the node's present Register (PROTOCOL 4.2).
func (s *State) LongestLease() time.Duration {
	return time.Duration(max(s.LeaseMS, s.LongestMS)) * time.Millisecond
}

// Voters are the voters of the newest configuration.
func (s *State) Voters() []Incarnation {
	if len(s.Configs) == 0 {
		return nil
	}
	return s.Configs[len(s.Configs)-1].Voters
}

// IsVoter reports whether inc votes in the newest configuration.
func (s *State) IsVoter(inc Incarnation) bool { return slices.Contains(s.Voters(), inc) }

// VotersConfirmed reports whether only the newest configuration of voters counts (PROTOCOL 4.6).
func (s *State) VotersConfirmed() bool { return len(s.Configs) == 1 }

// ListedD returns the durability whose members the current primary must list in synchronous_standby_names (PROTOCOL
// 3.3.b). pending reports that the change has yet to be settled.
func (s *State) ListedD() (d Durability, pending bool) {
	if s.Pending == nil {
		return s.D, false
	}
	if s.Reverting || !slices.Contains(s.Pending.Set, s.Primary()) {
		return s.D, true
	}
	return *s.Pending, true
}

// Clone copies everything that Apply changes in place. The other slices and pointers stay shared with s, so Apply must
// replace them and never write through them.
func (s *State) Clone() *State {
	c := *s
	c.Members = slices.Clone(s.Members)
	c.Removed = slices.Clone(s.Removed)
	c.Names = slices.Clone(s.Names)
	c.Configs = slices.Clone(s.Configs)
	c.Epochs = slices.Clone(s.Epochs)
	c.History = slices.Clone(s.History)
	if s.Pending != nil {
		p := *s.Pending
		c.Pending = &p
	}
	return &c
}

// Encode writes a snapshot.
func (s *State) Encode() []byte {
	b, err := json.Marshal(s)
	if err != nil {
		panic(fmt.Sprintf("encode state: %v", err)) // cannot happen: a State holds only plain values
	}
	return b
}

// DecodeState reads a snapshot. Before a program applies anything to the state, it must check that it Meets what the
// state Needs.
func DecodeState(b []byte) (*State, error) {
	var s State
	if err := json.Unmarshal(b, &s); err != nil {
		return nil, fmt.Errorf("decode state: %w", err)
	}
	if s.Level < 1 {
		return nil, fmt.Errorf("decode state: no level")
	}
	return &s, nil
}
