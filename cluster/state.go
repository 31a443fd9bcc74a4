// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"cmp"
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"
)

// Level is the newest set of rules that this program knows. It covers what Apply does, and what is written into the log
// and the state. During an update, nodes of two versions run side by side, and each log entry must have the same effect on
// all of them. So a level that has been in a release never changes: a new command, guard or field gets the next
// number, and has no effect before State.Level has reached it (PROTOCOL 2.5).
//
//	1  programs from before there were levels; they cannot run beside later ones
//	2  a node says which program it runs: Program in Register, Member and Offer
//	3  a node that takes no part in a formation says so: Waits in Offer
//	4  a member may be a read replica for good: Learner in Member and Offer; an operator adds and removes names: OrderName, and Names in
//	   State; he may give commits up: Forced in Elect
//	5  the history has times: At in Command, Silent in BeginElection, and what follows from them
//	6  there is a store beside the state: Store in Command, and its part of a snapshot
//	7  data can be upgraded: Upgrade and Back in Elect, FinishUpgrade, and Replaced and WayBack in State
//	8  the cluster remembers which backups are its own: ClaimArchive, MoveArchive, and Claims and ArchiveFolder in State
const Level = 8

// LevelClaims is the level from which a cluster can tell its own backups from those of a copy of its volumes.
const LevelClaims = 8

// LevelUpgrade is the level from which data can be upgraded to another major version of Postgres.
const LevelUpgrade = 7

// LevelStore is the level from which there is a store.
const LevelStore = 6

// LevelTimes is the level from which Command.At counts.
const LevelTimes = 5

// LevelLearner is the level from which a member may be a learner for good. An older leader would make it a voter.
const LevelLearner = 4

// LevelForced is the level from which an operator may have a primary elected without all acknowledged commits.
const LevelForced = 4

// LevelNames is the level from which operators may add and remove names.
const LevelNames = 4

// since is the level from which a command or a change of members has an effect, by the kind of its event. Those that are
// not listed have one at every level.
var since = map[string]int{"order_name": LevelNames, "finish_upgrade": LevelUpgrade, "claim_archive": LevelClaims, "move_archive": LevelClaims}

// Program is the build that a node runs.
type Program struct {
	Level   int    `json:"level,omitempty"`   // the newest rules that it knows; zero: a program from before there were levels, which knows level 1
	Version string `json:"version,omitempty"` // for people
}

// Phase is how far the current epoch has come (PROTOCOL 2.3).
type Phase string

// The phases of a cluster.
const (
	PhaseBlank     Phase = "blank"     // formed, no data yet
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
	Level     int           `json:"format"` // the rules in force; programs from before there were levels call it format, and read only 1
	ClusterID string        `json:"cluster_id"`
	Former    []string      `json:"former,omitempty"` // the clusters from which this one was recovered, oldest first (9.10)
	Seed      string        `json:"seed,omitempty"`   // secret; the passwords inside Postgres and its certificates are derived from it
	Recovery  uint64        `json:"recovery"`
	System    SystemID      `json:"system,string"`
	Founder   Incarnation   `json:"founder"`
	Members   []Member      `json:"members"`            // sorted by incarnation
	Removed   []Incarnation `json:"removed,omitempty"`  // oldest first; none of them ever becomes a member again (1.3)
	Names     []NameOrder   `json:"names,omitempty"`    // the last order of an operator about each name, oldest first (9.13)
	Configs   []VoterConfig `json:"configs"`            // the confirmed voters, then every later configuration (4.6)
	Base      History       `json:"base"`               // ancestry of the first kept epoch's timeline
	Epochs    []EpochRecord `json:"epochs"`             // oldest first; the last is the current epoch
	Phase     Phase         `json:"phase"`              //
	Election  Election      `json:"election"`           // set in PhaseElecting only
	D         Durability    `json:"d"`                  // the durability in force
	Pending   *Durability   `json:"pending"`            // the durability that is to come; nil: no change is under way (3.3)
	Reverting bool          `json:"reverting"`          // the pending change is being taken back
	NeedsCopy bool          `json:"fresh,omitempty"`    // founded without data: clients wait until a second node holds every commit (9.4)
	Replaced  []SystemID    `json:"replaced,omitempty"` // the system identifiers of data that an upgrade, or its undoing, has replaced
	WayBack   *WayBack      `json:"way_back,omitempty"` // the data from before the last upgrade; nil: nobody keeps them
	HighestTL Timeline      `json:"highest_timeline"`   // the highest ever assigned or reported (5.5.a)
	LeaseMS   int64         `json:"lease_ms"`
	LongestMS int64         `json:"longest_lease_ms,omitempty"` // the largest L ever in force, once it changed (4.2)
	Paused    bool          `json:"paused"`
	FastOff   bool          `json:"fast_off"` // PGQUORUM_FAST_FAILOVER=off
	MaxLag    uint64        `json:"max_lag"`  // bytes; async only
	History   []Decided     `json:"history"`  // bounded

	Claims        []Claim `json:"claims,omitempty"`         // on the backups, oldest first; bounded (19.12)
	ArchiveFolder string  `json:"archive_folder,omitempty"` // ends the name of the backups' folder since the last takeover (19.13)
}

// Member is one incarnation of a node.
type Member struct {
	Inc         Incarnation `json:"inc"`
	Name        NodeName    `json:"name"`
	Witness     bool        `json:"witness,omitempty"`
	Voter       bool        `json:"voter"`
	Learner     bool        `json:"learner,omitempty"` // it never votes, by its own setting
	Priority    int         `json:"priority"`
	Boot        Boot        `json:"boot"`
	Past        []Boot      `json:"past,omitempty"` // earlier boots of this volume, newest last
	Quarantined bool        `json:"quarantined,omitempty"`
	GivenUp     Epoch       `json:"given_up,omitempty"` // the epoch that was elected without what this volume may hold; it is quarantined since (5.9)
	Program                 // what its registered boot runs
}

// Follows reports whether a volume that lists these boots has run m's registered boot, or m has none yet. A volume that was
// rolled back or copied before that boot does not list it (PROTOCOL 1.13).
func (m *Member) Follows(boots []Boot) bool {
	return m.Boot == (Boot{}) || slices.Contains(boots, m.Boot)
}

// outlive registers a boot and remembers the earlier boots of the volume. A late Register for an earlier boot is harmless:
// only this volume could have listed that boot. One for a boot that is not remembered shows that there is a copy (PROTOCOL 9.9).
func (m *Member) outlive(c Register) {
	past := slices.Concat(m.Past, []Boot{m.Boot}, c.Boots)
	past = slices.DeleteFunc(past, func(b Boot) bool { return b == c.Boot || b == (Boot{}) })
	slices.SortStableFunc(past, func(a, b Boot) int { return cmp.Compare(a.Number, b.Number) })
	past = slices.Compact(past)
	m.Boot, m.Past, m.Program = c.Boot, past[max(0, len(past)-pastMax):], c.Program
}

// MayLink is Follows for a peer whose state may be out of date. If the list begins above the boot that the peer knows, it
// begins with one that was registered later.
func (m *Member) MayLink(boots []Boot) bool {
	return !m.Quarantined && len(boots) > 0 && (m.Follows(boots) || boots[0].Number > m.Boot.Number)
}

// LoggedBoots are the boots that are registered in a node's log, committed or not. After a crash a node does not know how
// much of its log was committed. Until it has applied that part again, its state may lack a boot that it knew before, and
// without that boot it would accept a volume that was rolled back (PROTOCOL 1.13). It can trust the log, because only the
// volume that ran a boot can register it. The zero value holds no boots.
type LoggedBoots struct {
	last  uint64               // the log's last index
	boots map[Incarnation]Boot // the newest boot of each member
}

// Saw notes the boot that a command of the log registers, if it does.
func (l *LoggedBoots) Saw(index uint64, command []byte) {
	l.last = index
	c, err := DecodeCommand(command)
	if err != nil || c.Register == nil || c.Register.Boot.Number <= l.boots[c.Register.Inc].Number {
		return
	}
	if l.boots == nil {
		l.boots = map[Incarnation]Boot{}
	}
	l.boots[c.Register.Inc] = c.Register.Boot
}

// Over reports whether a state that has applied index contains everything that was noted.
func (l *LoggedBoots) Over(index uint64) bool { return index >= l.last }

// MayLink reports whether a node with these boots may open a link. Who is not a member may; a member's volume must fit what
// the state and the log know of it.
func (s *State) MayLink(inc Incarnation, boots []Boot, log *LoggedBoots) bool {
	m := s.Member(inc)
	if m == nil {
		return true
	}
	logged := Member{}
	if log != nil {
		logged.Boot = log.boots[inc]
	}
	return m.MayLink(boots) && logged.MayLink(boots)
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

// EpochRecord is the reign of one primary (PROTOCOL 1.4).
type EpochRecord struct {
	Epoch    Epoch       `json:"epoch"`
	Primary  Incarnation `json:"primary"`
	Timeline Timeline    `json:"timeline"`
	Elected  Position    `json:"elected"` // where it leaves the parent timeline; zero for the first epoch
	Index    uint64      `json:"index"`   // of the Elect entry
	Switch   LSN         `json:"switch,omitempty"`
	NextXID  uint64      `json:"next_xid,omitempty"`
	Promoted bool        `json:"promoted,omitempty"`
	Lossy    bool        `json:"lossy,omitempty"` // commits that were acknowledged before it may be missing
	Root     bool        `json:"root,omitempty"`  // another system's data begin here: the ancestors are in Base alone (PROTOCOL 20)

	// For people, from LevelTimes on, in ms since 1970.
	Cause  Cause `json:"cause,omitempty"`  // of its election
	Down   int64 `json:"down,omitempty"`   // when the last primary was heard last
	Served int64 `json:"served,omitempty"` // when clients were let in for the first time
}

// Election is an open election (PROTOCOL 5).
type Election struct {
	Epoch  Epoch       `json:"epoch"` // the one whose primary is to be elected
	Index  uint64      `json:"index"` // of the BeginElection entry; it identifies the election
	Cause  Cause       `json:"cause"`
	Target Incarnation `json:"target,omitempty"`
	Down   int64       `json:"down,omitempty"` // as in EpochRecord
}

// Decided is one decision in the history that operators can read (I10).
type Decided struct {
	Index   uint64          `json:"index"`
	Epoch   Epoch           `json:"epoch"`
	What    string          `json:"what"`
	Rule    RuleID          `json:"rule,omitempty"`
	Detail  string          `json:"detail,omitempty"`
	Timings []NamedDuration `json:"timings,omitempty"`
	At      int64           `json:"at,omitempty"`      // as in Command
	Reports []string        `json:"reports,omitempty"` // of an election: what each node had, and why it could not win
}

// NamedDuration is how long one step took, in milliseconds.
type NamedDuration struct {
	Name string `json:"name"`
	MS   int64  `json:"ms"`
}

const (
	historyMax = 64
	pastMax    = 16   // a late message is only a few starts of its container old
	namesMax   = 100  // a cluster has few nodes, and names are used again
	removedMax = 1000 // without a bound, a node that loses its volume at each restart would fill the state
	epochsMax  = 200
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

// NameOf names an incarnation for people.
func (s *State) NameOf(inc Incarnation) NodeName {
	if m := s.Member(inc); m != nil {
		return m.Name
	}
	if inc == 0 {
		return "nobody"
	}
	return NodeName("former-" + inc.String())
}

// PrimaryOf is the name of an epoch's primary. Once its volume is no member any more, only the history has it.
func (s *State) PrimaryOf(e EpochRecord) NodeName {
	for _, d := range s.History {
		for _, text := range []string{" leads epoch ", " founds the cluster "} {
			if name, _, found := strings.Cut(d.Detail, text); found && d.Epoch == e.Epoch && s.Member(e.Primary) == nil {
				return NodeName(name)
			}
		}
	}
	return s.NameOf(e.Primary)
}

// Primary is the incarnation of the current epoch's primary; zero before the first epoch.
func (s *State) Primary() Incarnation { return s.Epoch().Primary }

// Lease is L (PROTOCOL 4.1).
func (s *State) Lease() time.Duration { return time.Duration(s.LeaseMS) * time.Millisecond }

// Longest is the largest L that was ever in force. No grant that a node made before a restart used a longer lease: the entry
// that raised L is older in the log than the node's present Register (PROTOCOL 4.2).
func (s *State) Longest() time.Duration {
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

// ListedD is the durability whose members the current epoch's primary must list as synchronous standbys (PROTOCOL 3.3.b).
// While pending, the change still has to be settled.
func (s *State) ListedD() (d Durability, pending bool) {
	if s.Pending == nil {
		return s.D, false
	}
	if s.Reverting || !slices.Contains(s.Pending.Set, s.Primary()) {
		return s.D, true
	}
	return *s.Pending, true
}

// Clone copies everything that Apply may change.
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

// DecodeState reads a snapshot. Before a program applies anything to the state, it must check that it Meets what the state
// Needs.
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

// OutdatedError means that a program does not know the rules that are in force.
type OutdatedError struct{ Runs, Needs Program }

func (e *OutdatedError) Error() string {
	return fmt.Sprintf("version %s is too old for this cluster, which was updated to version %s: start this node with the newer image",
		cmp.Or(e.Runs.Version, "unknown"), cmp.Or(e.Needs.Version, "unknown"))
}

// Meets returns an error if p does not know all the rules that needs knows.
func (p Program) Meets(needs Program) error {
	if needs.Level <= max(p.Level, 1) {
		return nil
	}
	return &OutdatedError{Runs: p, Needs: needs}
}

// Needs is the oldest program that may apply anything to s (PROTOCOL 2.5.c): the level in force, and, for error messages, the
// version of a member that knows this level.
func (s *State) Needs() Program {
	p := Program{Level: s.Level}
	for i := range s.Members {
		if m := &s.Members[i]; m.Level >= s.Level {
			p.Version = m.Version
		}
	}
	return p
}

// raise puts the newest level in force that every member knows. A level never goes down again (PROTOCOL 2.5.b). Quarantined
// members do not count: they take no part, and come back as new members. It returns what the entry's event should add.
func (s *State) raise(index uint64) string {
	all := math.MaxInt
	for i := range s.Members {
		if m := &s.Members[i]; !m.Quarantined {
			all = min(all, m.Level)
		}
	}
	if all <= s.Level || all == math.MaxInt {
		return ""
	}
	s.Level = all
	d := fmt.Sprintf("every member knows the rules of level %d: they are in force", all)
	s.remember(Decided{Index: index, Epoch: s.Epoch().Epoch, What: "level", Detail: d})
	return "; " + d
}

func (s *State) remember(d Decided) {
	s.History = append(s.History, d)
	if n := len(s.History) - historyMax; n > 0 {
		s.History = slices.Delete(s.History, 0, n)
	}
}
