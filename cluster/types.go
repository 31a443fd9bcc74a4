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

// NodeName is the stable name of a node: its hostname unless the user says otherwise.
type NodeName string

// NameText says which names a node may have.
const NameText = "must be 1 to 63 lower-case letters, digits and dashes, with no dash at either end"

// Valid reports whether a node may have this name.
func (n NodeName) Valid() bool {
	const most, letters = 63, "abcdefghijklmnopqrstuvwxyz0123456789"
	return n != "" && len(n) <= most && strings.Trim(string(n), letters+"-") == "" && n[0] != '-' && n[len(n)-1] != '-'
}

// MostNodes is how many nodes a cluster may have.
const MostNodes = 9

// Incarnation is the random identity of one volume (PROTOCOL 1.3). It is also the node's id in raft. Zero means none.
type Incarnation uint64

func (i Incarnation) String() string { return fmt.Sprintf("%016x", uint64(i)) }

// Epoch counts the reigns of primaries (PROTOCOL 1.4). Zero means before the first.
type Epoch uint64

// Timeline is a Postgres timeline id. Zero means unknown.
type Timeline uint32

// LSN is a byte position in the write-ahead log. Zero means unknown.
type LSN uint64

func (l LSN) String() string { return fmt.Sprintf("%X/%X", uint32(l>>32), uint32(l)) }

// ParseLSN reads the form that Postgres prints, such as 0/16B3748.
func ParseLSN(s string) (LSN, error) {
	hi, lo, ok := strings.Cut(s, "/")
	if !ok {
		return 0, fmt.Errorf("parse lsn %q: no slash", s)
	}
	h, err := strconv.ParseUint(hi, 16, 32)
	if err != nil {
		return 0, fmt.Errorf("parse lsn %q: %w", s, err)
	}
	l, err := strconv.ParseUint(lo, 16, 32)
	if err != nil {
		return 0, fmt.Errorf("parse lsn %q: %w", s, err)
	}
	return LSN(h<<32 | l), nil
}

// SystemID is the system identifier in pg_control: the identity of one Postgres cluster. Zero means none.
type SystemID uint64

// Position is the end of the last complete WAL record on disk, and the timeline of that record (PROTOCOL 1.5). The timeline
// is compared first, because an LSN alone says nothing.
type Position struct {
	Timeline Timeline `json:"timeline"`
	LSN      LSN      `json:"lsn"`
}

func (p Position) String() string { return fmt.Sprintf("%d:%s", p.Timeline, p.LSN) }

// Compare is negative when p is behind q, and zero when they are the same.
func (p Position) Compare(q Position) int {
	if c := cmp.Compare(p.Timeline, q.Timeline); c != 0 {
		return c
	}
	return cmp.Compare(p.LSN, q.LSN)
}

// Boot identifies one run of a node's PID 1 (PROTOCOL 1.7). The number grows by one at each start, and is durable before the
// node sends anything. The id is random.
type Boot struct {
	Number uint64 `json:"number"`
	ID     uint64 `json:"id"`
}

// MaxBoots bounds the list of boots of a volume that is often started without being registered.
const MaxBoots = 64

// NextBoots adds a boot to the list of a volume. The list begins with the last boot that the volume knows to be registered
// (PROTOCOL 1.13). When it is full, that boot and the newest ones stay.
func NextBoots(boots []Boot, id uint64) []Boot {
	next := Boot{Number: 1, ID: id}
	if n := len(boots); n > 0 {
		next.Number = boots[n-1].Number + 1
	}
	out := append(slices.Clone(boots), next)
	if more := len(out) - MaxBoots; more > 0 {
		out = slices.Delete(out, 1, 1+more)
	}
	return out
}

func (b Boot) String() string { return fmt.Sprintf("%d.%016x", b.Number, b.ID) }

// HistoryEntry is one line of a timeline's history: it left Timeline at Switch.
type HistoryEntry struct {
	Timeline Timeline `json:"timeline"`
	Switch   LSN      `json:"switch"`
}

// History is the ancestry of a timeline, oldest first, as in its .history file. It does not contain the timeline itself.
type History []HistoryEntry

// Space is what a node knows of the device that holds its WAL (PROTOCOL 5.2.c). In the zero value nothing is known.
type Space struct {
	Known   bool
	Size    uint64 // of the file system
	Free    uint64 // what Postgres may still write
	Ballast uint64 // the size of the ballast; zero: there is none
	Segment uint64 // the size of a WAL segment
	Taken   uint64 // how much more was free SpaceWindow ago
	Apart   bool   // the state directory is on another device, where a ballast would not help

	DataSize, DataFree uint64 // of the device of the data directory, if pg_wal is on another one
}

// Bounds of space.
const (
	BallastSize   = 128 << 20
	SpaceWindow   = 2 * time.Second
	ballastShare  = 8        // a volume has a ballast if it is at least this many times as large
	spaceMargin   = 64 << 20 // for history files, a checkpoint and our own files
	spaceLook     = time.Second
	spaceLookNear = 100 * time.Millisecond
	smallShare    = 16       // of a small volume, this part is what is the least for writes
	lowShare      = 10       // an operator hears of it when less than this part is free,
	lowMost       = 10 << 30 // and less than that
)

// Room is how much room a node has for what is written (PROTOCOL 12.11). More is worse.
type Room int

// The rooms. Each begins below a multiple of what least says.
const (
	RoomEnough Room = iota
	RoomLow         // an operator should hear of it
	RoomShort       // twice the least: a node with clearly more room should be the primary
	RoomNone        // the least: no new writes, until there is twice as much again
	RoomOut         // half of it, or short and filling fast: whoever still writes is ended, because a full disk ends Postgres
)

// fuller is the size of the device with less room, and what is free there.
func (s Space) fuller() (size, free uint64) {
	if s.DataSize != 0 && s.DataFree < s.Free {
		return s.DataSize, s.DataFree
	}
	return s.Size, s.Free
}

// Since is s with what was taken since an earlier look.
func (s Space) Since(before Space) Space {
	_, was := before.fuller()
	_, free := s.fuller()
	s.Taken = max(was, free) - free
	return s
}

// least is the free space below which a primary takes no new writes. Twice the limit of a promotion leaves room for one, for what
// Postgres itself writes, and for an operator who deletes something.
func (s Space) least() uint64 {
	size, _ := s.fuller()
	return min(2*s.Limit(), size/smallShare)
}

// Back is the free space with which writes come back.
func (s Space) Back() uint64 { return 2 * s.least() }

// Room judges the free space. was is the last answer: writes come back later than they went.
func (s Space) Room(was Room) Room {
	size, free := s.fuller()
	switch least := s.least(); {
	case !s.Known:
		return RoomEnough
	case free < least/2, free < min(s.Back(), s.Taken):
		return RoomOut
	case free < least, free < s.Back() && was >= RoomNone:
		return RoomNone
	case free < s.Back():
		return RoomShort
	case free < max(3*least, min(size/lowShare, lowMost)):
		return RoomLow
	}
	return RoomEnough
}

// Relieved reports whether a node with that much free space has clearly more room, so that a change of the primary is worth it.
func (s Space) Relieved(free uint64) bool {
	_, ours := s.fuller()
	return free >= max(8*s.least(), 4*ours)
}

// Left says how much is free.
func (s Space) Left() string {
	size, free := s.fuller()
	return RoughSize(free) + " of " + RoughSize(size)
}

// Limit is the free space that a promotion may need: the first two segments of the new timeline, and a margin.
func (s Space) Limit() uint64 { return 2*s.Segment + spaceMargin }

// Tight reports whether a promotion may run out of space. That would end Postgres.
func (s Space) Tight() bool { return s.Known && s.Free < s.Limit() }

// Roomy reports whether a shortage is over. It is well above the limit, so that the log does not repeat itself.
func (s Space) Roomy() bool { return s.Known && s.Free >= 2*s.Limit() }

// MayPromote reports whether there is room for a promotion once the ballast is deleted.
func (s Space) MayPromote() bool { return !s.Known || s.Free+s.Ballast >= s.Limit() }

// LetGo reports whether the ballast must be deleted before Postgres becomes read-write (PROTOCOL 5.6.a).
func (s Space) LetGo() bool { return s.Tight() && s.Ballast > 0 }

// LetGoToFollow reports whether a standby must delete the ballast to have room for the first segments of a new timeline.
func (s Space) LetGoToFollow() bool { return s.LetGo() && s.Free < 2*s.Segment }

// NoBallast says why this node has no ballast; empty: it may have one.
func (s Space) NoBallast() string {
	switch {
	case !s.Known:
		return "nothing is known of the device of the WAL"
	case s.Apart:
		return "pg_wal is on another device than the state directory, where a reserve would be no help to it"
	case s.Size < ballastShare*BallastSize:
		return fmt.Sprintf("the volume has %d MB, and one of less than %d MB gives up no %d MB of it",
			s.Size>>20, ballastShare*BallastSize>>20, BallastSize>>20)
	}
	return ""
}

// MakeBallast reports whether a ballast is missing and there is room for it. Enough must stay free beside it, so that the ballast itself
// never causes a shortage.
func (s Space) MakeBallast() bool {
	return s.NoBallast() == "" && s.Ballast == 0 && s.Free >= BallastSize+max(BallastSize+s.Limit(), s.Back())
}

// MostKept is how much WAL may be kept for a member that is away, if held bytes are kept for it now (PROTOCOL 12.4). The
// limit is a fifth of the disk, and half of the space that stays free. A member that is busy with coming back may have as
// much as stays free.
func (s Space) MostKept(held uint64, busy bool) uint64 {
	if busy {
		return (s.Free + held) / 2
	}
	return min(s.Size/5, (s.Free+held)/3)
}

// LookAgain is how soon to look at the devices again. A disk that is nearly full may be full in a moment: a fast one takes 1 GB a second.
func (s Space) LookAgain() time.Duration {
	_, free := s.fuller()
	if s.Known && free < 8*s.Limit()+1<<30 {
		return spaceLookNear
	}
	return spaceLook
}

// Place is another member for which a node keeps WAL (PROTOCOL 12.4).
type Place struct {
	Inc  Incarnation
	Busy bool // it follows the current epoch, or its data are being copied
	End  LSN  // only on a standby: the member needs no WAL before this; zero: not known

	Archive bool // the backups, in place of a member
	Command bool // with Archive: not the backups, but the archive of the user's archive_command (PROTOCOL 12.13)
}

// Slot is the name of its replication slot.
func (p Place) Slot() string {
	if p.Command {
		return SlotName(0) // of no member, so a version that does not know this slot drops it
	}
	if p.Archive {
		return ArchiveSlot
	}
	return SlotName(p.Inc)
}

// Kept is the WAL that a node keeps for a member that is away.
type Kept struct {
	Inc   Incarnation `json:"inc"`
	Bytes uint64      `json:"bytes"`
	Most  uint64      `json:"most"`           // the limit
	Gone  bool        `json:"gone,omitempty"` // nothing is kept any more: it went beyond the limit, or Postgres dropped it
}

// RuleID is a rule's number: a letter for the table, hundreds for the section. It appears in every log line, event, metric
// label and history record that the rule causes.
type RuleID string

// Rule is one row of a table that makes an outcome O from a view V. The first row whose When holds decides. In every table
// the last row always holds.
type Rule[V, O any] struct {
	ID    RuleID
	Cites string // the rules of the protocol that it carries out
	Doc   string // why the row exists
	When  func(*V) bool
	Then  func(*V) O
}

// Decision is the outcome of a table, and the rule that decided it.
type Decision[O any] struct {
	Rule    RuleID
	Outcome O
}

// Decide asks a table.
func Decide[V, O any](table []Rule[V, O], v *V) Decision[O] {
	for i := range table {
		if table[i].When(v) {
			return Decision[O]{Rule: table[i].ID, Outcome: table[i].Then(v)}
		}
	}
	panic("cluster: a rule table without a last row")
}

// Mismatch says why two nodes do not belong together, as one of the two sees it. Empty: they do, or there is another reason why the two
// have no link.
type Mismatch string

// The mismatches.
const (
	OtherCluster Mismatch = "cluster" // they are from two clusters
	StalePeer    Mismatch = "peer"    // that of the other node was rolled back or copied
	StaleSelf    Mismatch = "self"    // that of this node was
	OtherSecret  Mismatch = "secret"  // their volumes may belong together, but not their PGQUORUM_SECRET
)

// Turned is the same as the other node sees it.
func (m Mismatch) Turned() Mismatch {
	switch m {
	case StalePeer:
		return StaleSelf
	case StaleSelf:
		return StalePeer
	case OtherCluster, OtherSecret:
	}
	return m
}
