// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
)

// SlotName is the name of a member's physical replication slot.
func SlotName(inc Incarnation) string { return slotPrefix + inc.String() }

const slotPrefix = "pgq_"

// ArchiveSlot is the replication slot by which a node keeps the WAL that the backups lack (PROTOCOL 19.1).
const ArchiveSlot = "pgquorum_archive"

// IsSlotName tells our slots from those of users.
func IsSlotName(name string) bool {
	if name == ArchiveSlot {
		return true
	}
	inc, err := strconv.ParseUint(strings.TrimPrefix(name, slotPrefix), 16, 64)
	return err == nil && name == SlotName(Incarnation(inc))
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
