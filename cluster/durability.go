// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Majority is the smallest number that is more than half of n.
func Majority(n int) int { return n/2 + 1 }

// Count is how many of set are also in among.
func Count(set, among []Incarnation) int {
	n := 0
	for _, i := range set {
		if slices.Contains(among, i) {
			n++
		}
	}
	return n
}

// HasMajority reports whether who contains a majority of every configuration of voters that counts (PROTOCOL 4.6.b).
func (s *State) HasMajority(who []Incarnation) bool {
	if len(s.Configs) == 0 {
		return false
	}
	for _, c := range s.Configs {
		if Count(c.Voters, who) < Majority(len(c.Voters)) {
			return false
		}
	}
	return true
}

// Covers reports whether every commit that was acknowledged under d is on at least one node of who (PROTOCOL 3.2.a). Each
// such commit is on k+1 of the n nodes of Set, so any n-k of them hold it: R + W > N. Async mode needs no coverage.
func (d Durability) Covers(who []Incarnation) bool {
	if d.Mode == ModeAsync {
		return true
	}
	return d.coversInFull(who)
}

func (d Durability) coversInFull(who []Incarnation) bool { return Count(d.Set, who) >= len(d.Set)-d.K }

// CoveredInFull is Covered as if the mode were quorum. In async mode it tells whether those transactions are safe that
// waited for a standby of their own accord (PROTOCOL 3.5.b).
func (s *State) CoveredInFull(who []Incarnation) bool {
	return s.D.coversInFull(who) && (s.Pending == nil || s.Pending.coversInFull(who))
}

// Lost is how many bytes of the old primary's WAL are lost if the next epoch begins at best. It counts up to the last end
// that any reporter has heard of.
func Lost(reports []Report, best Position) uint64 {
	var end Position
	for _, r := range reports {
		if r.PrimaryEnd.LSN != 0 {
			end = further(end, r.PrimaryEnd)
		}
	}
	if end.Timeline < best.Timeline || end.LSN <= best.LSN {
		return 0
	}
	return uint64(end.LSN - best.LSN)
}

// Covered reports whether who covers both the durability in force and the pending one (PROTOCOL 3.3.a).
func (s *State) Covered(who []Incarnation) bool {
	return s.D.Covers(who) && (s.Pending == nil || s.Pending.Covers(who))
}

// Decisive reports whether the WAL of who together contains every acknowledged commit. It does if who covers, or if the
// current epoch's primary is among them: it was elected with all earlier commits, and has flushed each of its own before it
// acknowledged it (docs/decisions/0004).
func (s *State) Decisive(who []Incarnation) bool {
	return s.Covered(who) || s.Primary() != 0 && slices.Contains(who, s.Primary())
}

// Async reports whether the primary may acknowledge commits alone (PROTOCOL 3.5.c). A change to async mode has this effect
// as soon as it begins; a change back only when it is settled.
func (s *State) Async() bool {
	return s.D.Mode == ModeAsync || (s.Pending != nil && s.Pending.Mode == ModeAsync)
}

// InSets reports whether inc is in the durability set, the one in force or the pending one. Only such a node may win an
// election.
func (s *State) InSets(inc Incarnation) bool {
	return slices.Contains(s.D.Set, inc) || (s.Pending != nil && slices.Contains(s.Pending.Set, inc))
}

// QuorumK is how many acknowledgements a commit needs in quorum mode when the Set has n nodes: with the primary's own
// copy it is on a majority.
func QuorumK(n int) int { return n / 2 }

// With returns d with one more member in its Set, and the K for that size.
func (d Durability) With(inc Incarnation) Durability {
	set := append(slices.Clone(d.Set), inc)
	slices.Sort(set)
	return Durability{Set: set, K: QuorumK(len(set)), Mode: d.Mode}
}

// Without returns d with one member less in its Set, and the K for that size.
func (d Durability) Without(inc Incarnation) Durability {
	set := slices.DeleteFunc(slices.Clone(d.Set), func(i Incarnation) bool { return i == inc })
	return Durability{Set: set, K: QuorumK(len(set)), Mode: d.Mode}
}

// syncNodeBytes bounds the node's part of a sync name. Postgres keeps 63 bytes of a name: 24 + 1 + 16 + 2 + 20.
const syncNodeBytes = 24

// SyncName is the application_name under which a member acknowledges commits of one epoch (PROTOCOL 3.1.b).
func SyncName(node NodeName, inc Incarnation, e Epoch) string {
	n := string(node)
	if len(n) > syncNodeBytes {
		n = n[:syncNodeBytes]
	}
	return fmt.Sprintf("%s.%s.e%d", n, inc, e)
}

// ClonePrefix begins the application_name of clones, learners and catch-ups. No primary lists such a name, so they never
// acknowledge a commit (PROTOCOL 3.1.d).
const ClonePrefix = "pgquorum-unlisted."

// SlotName is the name of a member's physical replication slot.
func SlotName(inc Incarnation) string { return slotPrefix + inc.String() }

const slotPrefix = "pgq_"

// ArchiveSlot is the replication slot by which a node keeps the WAL that the backups lack (PROTOCOL 19.1).
const ArchiveSlot = "pgquorum_archive"

// Follower is a standby that streams: the end of the WAL that it has on disk, as it has told its WAL sender.
type Follower struct {
	Inc   Incarnation
	Flush LSN
}

// Awaited chooses the standbys that the consumers of logical slots wait for, by the names of their physical slots (PROTOCOL 12.8): k
// members of Set. So what a consumer sees is on as many disks as an acknowledged commit, and each later primary has it. One more would
// only delay the consumers when it is slow or dies. The last choice stays while it is nearly as good as the best. Empty: fewer than k
// stream, and the consumers wait until there are enough.
func Awaited(k int, streaming []Follower, last []string) []string {
	if k == 0 || len(streaming) < k {
		return nil
	}
	var end LSN
	for _, f := range streaming {
		end = max(end, f.Flush)
	}
	stays := func(f Follower) bool { return slices.Contains(last, SlotName(f.Inc)) && f.Flush+SegmentBytes > end }
	order := slices.SortedFunc(slices.Values(streaming), func(a, b Follower) int {
		return cmp.Or(trueFirst(stays(a), stays(b)), cmp.Compare(b.Flush, a.Flush), cmp.Compare(a.Inc, b.Inc))
	})
	names := make([]string, 0, k)
	for _, f := range order[:k] {
		names = append(names, SlotName(f.Inc))
	}
	slices.Sort(names)
	return names
}

// IsSlotName tells our slots from those of users.
func IsSlotName(name string) bool {
	if name == ArchiveSlot {
		return true
	}
	inc, err := strconv.ParseUint(strings.TrimPrefix(name, slotPrefix), 16, 64)
	return err == nil && name == SlotName(Incarnation(inc))
}

// SyncNames are the names that the current epoch's primary lists as its synchronous standbys under d.
func (s *State) SyncNames(d Durability) []string {
	e := s.Epoch()
	names := make([]string, 0, len(d.Set))
	for _, inc := range d.Set {
		if inc != e.Primary {
			names = append(names, SyncName(s.NameOf(inc), inc, e.Epoch))
		}
	}
	return names
}

func (s *State) changeD(index uint64, c ChangeD) (string, error) {
	switch {
	case s.Phase != PhasePromoted || c.Epoch != s.Epoch().Epoch:
		return "", fmt.Errorf("not in epoch %d's settled phase", c.Epoch)
	case s.Pending != nil:
		return "", fmt.Errorf("another change is pending")
	case !s.VotersConfirmed():
		return "", fmt.Errorf("voters not confirmed")
	case !slices.Contains(c.D.Set, s.Primary()):
		return "", fmt.Errorf("the primary is not in the new set")
	case c.D.K < 0 || c.D.K >= len(c.D.Set):
		return "", fmt.Errorf("k %d of %d nodes", c.D.K, len(c.D.Set))
	case c.D.Mode != ModeQuorum && c.D.Mode != ModeAsync:
		return "", fmt.Errorf("unknown mode %q", c.D.Mode)
	case !ascending(c.D.Set): // a node that is named twice would count twice
		return "", fmt.Errorf("the set is not sorted or names a node twice")
	case len(s.D.Set)+len(c.D.Set)-2*Count(s.D.Set, c.D.Set) > 1:
		return "", fmt.Errorf("more than one member changes")
	}
	for _, inc := range c.D.Set {
		// A node that is in the set already may stay: otherwise a quarantined one would keep every change from beginning.
		if m := s.Member(inc); !slices.Contains(s.D.Set, inc) && (m == nil || m.Witness || m.Quarantined || !s.IsVoter(inc)) {
			return "", fmt.Errorf("%s is not a data voter", s.NameOf(inc))
		}
	}
	d := c.D
	d.Set = slices.Clone(d.Set)
	s.Pending, s.Reverting = &d, false
	return s.describeD(index, "change_d", c.Rule, d), nil
}

// describeD puts a change of durability into the history, and returns the text.
func (s *State) describeD(index uint64, what string, rule RuleID, d Durability) string {
	names := make([]NodeName, 0, len(d.Set))
	for _, inc := range d.Set {
		names = append(names, s.NameOf(inc))
	}
	text := fmt.Sprintf("%s: %d of %v beside the primary", d.Mode, d.K, names)
	s.remember(Decided{Index: index, Epoch: s.Epoch().Epoch, What: what, Rule: rule, Detail: text})
	return text
}

func (s *State) revertD(c RevertD) (string, error) {
	switch {
	case s.Phase != PhasePromoted || c.Epoch != s.Epoch().Epoch:
		return "", fmt.Errorf("not in epoch %d's settled phase", c.Epoch)
	case s.Pending == nil || s.Reverting:
		return "", fmt.Errorf("nothing to take back")
	case !slices.Contains(s.D.Set, s.Primary()):
		return "", fmt.Errorf("the primary is not in the old set")
	}
	s.Reverting = true
	return "", nil
}

// ascending reports whether a set is sorted and names no node twice.
func ascending(set []Incarnation) bool {
	for i := 1; i < len(set); i++ {
		if set[i-1] >= set[i] {
			return false
		}
	}
	return true
}

// inheritPending decides whether the primary that has just been elected completes a pending change or takes it back
// (PROTOCOL 3.3.b). The primary must be in the set that results; if it is in both, the direction stays as it was.
func (s *State) inheritPending(primary Incarnation) {
	switch {
	case s.Pending == nil:
	case !slices.Contains(s.Pending.Set, primary):
		s.Reverting = true
	case !slices.Contains(s.D.Set, primary):
		s.Reverting = false
	}
}

func (s *State) settleD(index uint64, c SettleD) (string, error) {
	if s.Phase != PhasePromoted || c.Epoch != s.Epoch().Epoch || c.From != s.Primary() {
		return "", fmt.Errorf("not from the promoted primary")
	}
	if s.Pending == nil {
		return "", fmt.Errorf("nothing pending")
	}
	target := *s.Pending
	if s.Reverting {
		target = s.D
	}
	if !c.X.Equal(target) {
		return "", fmt.Errorf("not the pending target")
	}
	if !slices.Contains(target.Set, c.From) {
		return "", fmt.Errorf("the primary is not in the target")
	}
	s.D, s.Pending, s.Reverting = target, nil, false
	s.NeedsCopy = s.NeedsCopy && target.K == 0
	return s.describeD(index, "settle_d", "", target), nil
}

// WritesView is what a primary that serves knows when it decides about new writes (PROTOCOL 3.6, 12.11).
type WritesView struct {
	Name   NodeName
	Space  Space
	Room   Room // what Space leaves
	Others []OtherMember
	K      int           // how many of them must have a commit on disk; zero in async mode
	Paused bool          // only an operator changes the primary
	Stuck  time.Duration // how long commits have made no progress
	Limit  time.Duration // after how long that ends the waits; zero: never
	Lonely bool          // that is why new writes are refused at present
}

// OtherMember is another member of Set that is there, as the primary sees it.
type OtherMember struct {
	Inc     Incarnation
	Name    NodeName
	Room    Room
	Free    uint64 // on the device of its WAL
	Streams bool   // so it acknowledges commits
	Fit     bool   // a switchover to it would do
}

// Sessions are those of clients that have to end.
type Sessions string

// The sessions.
const (
	SessionsNone    Sessions = ""
	SessionsWaiting Sessions = "waiting" // for an acknowledgement
	SessionsWriting Sessions = "writing" // in a transaction from before writes were refused
)

// WritesOutcome is what a primary does about writes.
type WritesOutcome struct {
	Refuse bool // new ones
	Lonely bool // because commits found too few standbys
	End    Sessions
	HandTo Incarnation
	Why    string // and what to do, for an operator
}

// WritesTable is what a primary that serves does about new writes.
func WritesTable() []Rule[WritesView, WritesOutcome] { return writesTable }

var writesTable = []Rule[WritesView, WritesOutcome]{
	{
		"W110", "3.6.a", "commits have waited for PGQUORUM_COMMIT_TIMEOUT: their clients are told, and nobody else has to wait",
		func(v *WritesView) bool { return v.Limit != 0 && v.K > 0 && v.Stuck >= v.Limit },
		func(v *WritesView) WritesOutcome {
			return WritesOutcome{Refuse: true, Lonely: true, End: SessionsWaiting, Why: v.lonely()}
		},
	},
	{
		"W120", "3.6.c", "it would be the same with the next commit, until enough standbys stream",
		func(v *WritesView) bool { return v.Lonely && v.streaming() < v.K },
		func(v *WritesView) WritesOutcome { return WritesOutcome{Refuse: true, Lonely: true, Why: v.lonely()} },
	},
	{
		"W210", "12.11.b", "there is little room here, and clearly more on another node",
		func(v *WritesView) bool { return v.Room >= RoomShort && !v.Paused && v.relief() != nil },
		func(v *WritesView) WritesOutcome {
			to := v.relief()
			return WritesOutcome{
				Refuse: v.Room >= RoomNone || v.needsCrowded(), End: v.last(), HandTo: to.Inc,
				Why: fmt.Sprintf("%s of the disk of %s are free, and %s on %s, which takes over", v.Space.Left(), v.Name, RoughSize(to.Free), to.Name),
			}
		},
	},
	{
		"W220", "12.11.d", "long transactions go on writing, and a full disk would end Postgres",
		func(v *WritesView) bool { return v.Room >= RoomOut },
		func(v *WritesView) WritesOutcome { return WritesOutcome{Refuse: true, End: v.last(), Why: v.full()} },
	},
	{
		"W230", "12.11.c", "a full disk would end Postgres",
		func(v *WritesView) bool { return v.Room >= RoomNone },
		func(v *WritesView) WritesOutcome { return WritesOutcome{Refuse: true, End: v.last(), Why: v.full()} },
	},
	{
		"W240", "12.11.e", "commits would wait for standbys whose disks are full",
		(*WritesView).needsCrowded,
		func(v *WritesView) WritesOutcome {
			why := fmt.Sprintf("commits need a standby, and the disk is full on %s: %s", strings.Join(v.crowded(), " and on "), roomHow)
			return WritesOutcome{Refuse: true, End: v.last(), Why: why}
		},
	},
	{
		"W999", "", "writes are taken", func(*WritesView) bool { return true },
		func(*WritesView) WritesOutcome { return WritesOutcome{} },
	},
}

// roomHow is how an operator makes room. He has to write for that.
const roomHow = "give the volume more room, or delete something. `SET default_transaction_read_only = off` lets your own session write: " +
	"then TRUNCATE or DROP a table"

func (v *WritesView) full() string {
	return fmt.Sprintf("%s of the disk of %s are free. New writes come back by themselves at %s: %s", v.Space.Left(), v.Name, RoughSize(v.Space.Back()), roomHow)
}

// last are the sessions that have to end before a disk is full. For standbys that is earlier: they have yet to replay what was written.
func (v *WritesView) last() Sessions {
	if v.Room >= RoomOut || v.needsCrowded() {
		return SessionsWriting
	}
	return SessionsNone
}

func (v *WritesView) lonely() string {
	return fmt.Sprintf("commits found too few standbys for %s. New writes come back by themselves when %d can be reached", v.Limit, v.K)
}

// streaming is how many members of Set acknowledge commits.
func (v *WritesView) streaming() int {
	n := 0
	for i := range v.Others {
		if v.Others[i].Streams {
			n++
		}
	}
	return n
}

// crowded names the members of Set whose disks are full.
func (v *WritesView) crowded() (names []string) {
	for i := range v.Others {
		if v.Others[i].Room >= RoomNone {
			names = append(names, string(v.Others[i].Name))
		}
	}
	return names
}

// needsCrowded reports whether commits need a standby whose disk is full.
func (v *WritesView) needsCrowded() bool {
	full := len(v.crowded())
	return full > 0 && len(v.Others)-full < v.K
}

// relief is the member of Set with the most room, if it has clearly more than the primary. It must have enough standbys without this node:
// on a full disk this one cannot follow it, and then not even readers would be let in.
func (v *WritesView) relief() (best *OtherMember) {
	able := 0
	for i := range v.Others {
		if o := &v.Others[i]; o.Streams && o.Room < RoomNone {
			able++
		}
	}
	for i := range v.Others {
		if o := &v.Others[i]; able > v.K && o.Fit && o.Room < RoomShort && v.Space.Relieved(o.Free) && (best == nil || o.Free > best.Free) {
			best = o
		}
	}
	return best
}
