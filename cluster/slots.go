// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
)

// Any data node may become the primary, and must then have the WAL that the others still need. So each one, also a
// standby, keeps a physical replication slot for every other member, and one for WAL that is not archived yet. A
// member's slot is named after its incarnation, the random identity of its volume. This file has the names, and the
// choice of the slots that logical decoding waits for.

// SlotName is the name of a member's physical replication slot.
func SlotName(inc Incarnation) string { return slotPrefix + inc.String() }

const slotPrefix = "pgq_"

// ArchiveSlot is the replication slot that retains WAL until it is in the backup repository (PROTOCOL 19.1).
const ArchiveSlot = "pgquorum_archive"

// IsSlotName reports whether a replication slot is managed by pgquorum.
func IsSlotName(name string) bool {
	if name == ArchiveSlot {
		return true
	}
	inc, err := strconv.ParseUint(strings.TrimPrefix(name, slotPrefix), 16, 64)
	return err == nil && name == SlotName(Incarnation(inc))
}

// SlotTarget is a member, or an archive, for which a node retains WAL with a replication slot (PROTOCOL 12.4).
type SlotTarget struct {
	Inc  Incarnation
	Busy bool // it follows the current primary, or is being cloned
	End  LSN  // only on a standby: the member needs no WAL before this; zero: not known

	Archive bool // the backup repository, instead of a member
	Command bool // with Archive: the archive of the user's archive_command instead (PROTOCOL 12.13)
}

// Slot is the name of its replication slot.
func (p SlotTarget) Slot() string {
	if p.Command {
		return SlotName(0) // belongs to no member, so a version that does not know this slot drops it
	}
	if p.Archive {
		return ArchiveSlot
	}
	return SlotName(p.Inc)
}

// RetainedWAL is the WAL that a node retains for a disconnected member.
type RetainedWAL struct {
	Inc   Incarnation `json:"inc"`
	Bytes uint64      `json:"bytes"`
	Most  uint64      `json:"most"`           // the limit
	Gone  bool        `json:"gone,omitempty"` // no longer retained: it exceeded the limit, or Postgres invalidated the slot
}

// Follower is a streaming standby with the flush LSN that it has reported to its WAL sender.
type Follower struct {
	Inc   Incarnation
	Flush LSN
}

// SynchronizedSlots chooses synchronized_standby_slots: the physical slots that logical consumers wait for
// (PROTOCOL 12.8). k is the number of standbys that must acknowledge a commit, and streaming are the synchronous ones
// that stream.
//
// It names exactly k. What a consumer sees is then on as many disks as an acknowledged commit, so every later primary
// has it. Postgres waits for all that are named, so one more would only delay consumers when that standby is slow or
// dies. A slot of last, the previous choice, stays while it is within a segment of the best. The result is empty if
// fewer than k standbys stream; consumers then wait.
func SynchronizedSlots(k int, streaming []Follower, last []string) []string {
	if k == 0 || len(streaming) < k {
		return nil
	}
	var end LSN
	for _, f := range streaming {
		end = max(end, f.Flush)
	}
	stays := func(f Follower) bool { return slices.Contains(last, SlotName(f.Inc)) && f.Flush+SegmentBytes > end }
	ranked := slices.SortedFunc(slices.Values(streaming), func(a, b Follower) int {
		return cmp.Or(trueFirst(stays(a), stays(b)), cmp.Compare(b.Flush, a.Flush), cmp.Compare(a.Inc, b.Inc))
	})
	names := make([]string, 0, k)
	for _, f := range ranked[:k] {
		names = append(names, SlotName(f.Inc))
	}
	slices.Sort(names)
	return names
}
