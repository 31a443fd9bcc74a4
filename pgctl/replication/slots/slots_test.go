// SPDX-License-Identifier: Apache-2.0

package slots

import (
	"fmt"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
)

const (
	mb = 1 << 20
	gb = 1 << 30
)

// TestPlan: on a disk of 100 GB of which 30 GB are free, WAL ends at 200 GB. A is the member, and its restart_lsn is
// the given distance before the end.
func TestPlan(t *testing.T) {
	const end = 200 * gb
	disk := cluster.Space{Known: true, Size: 100 * gb, Free: 60 * gb, Segment: 16 * mb}
	full := cluster.Space{Known: true, Size: 100 * gb, Free: 4 * gb, Segment: 16 * mb}
	name := cluster.SlotName(0xa)
	absent, busy := cluster.SlotTarget{Inc: 0xa}, cluster.SlotTarget{Inc: 0xa, Busy: true}
	keeps := func(n cluster.LSN) []Slot { return []Slot{{Name: name, Restart: end - n}} }
	for _, c := range []struct {
		what   string
		have   []Slot
		member cluster.SlotTarget
		space  cluster.Space
		want   string // steps
		kept   string // GB of at most how many
	}{
		{"absent, and little is kept", keeps(3 * gb), absent, disk, "", "3 of 20"},
		{"absent, and a fifth of the disk is kept", keeps(20 * gb), absent, disk, "", "20 of 20"},
		{"absent, and more is kept", keeps(20*gb + 1), absent, disk, "drop", "gone"},
		{"absent, and half of what is free is kept", keeps(2 * gb), absent, full, "", "2 of 2"},
		{"absent, and more than that is kept", keeps(3 * gb), absent, full, "drop", "gone"},
		{"being cloned, the same", keeps(3 * gb), busy, full, "", ""},
		{"being cloned, and more is kept than is free", keeps(5 * gb), busy, full, "drop", ""},
		{"absent, and less than two segments are kept", keeps(30 * mb), absent, cluster.Space{Known: true, Size: gb, Segment: 16 * mb}, "", "0 of 0"},
		{"nothing is known of the disk", keeps(90 * gb), absent, cluster.Space{}, "", "90 of 0"},
		{"absent, and there is no slot", nil, absent, disk, "", "gone"},
		{"present, and there is no slot", nil, busy, disk, "make", ""},
		{"absent, and the slot is invalidated", []Slot{{Name: name, Lost: true}}, absent, disk, "drop", "gone"},
		{"present, and the slot is invalidated", []Slot{{Name: name, Lost: true}}, busy, disk, "drop make", ""},
		{"it streams from here, far behind", []Slot{{Name: name, Active: true}}, busy, full, "", ""},
		{"on a standby, it is a segment further", keeps(16 * mb), cluster.SlotTarget{Inc: 0xa, Busy: true, End: end}, disk, "advance", ""},
		{"on a standby, it is a little further", keeps(16*mb - 1), cluster.SlotTarget{Inc: 0xa, Busy: true, End: end}, disk, "", ""},
	} {
		others := []Slot{{Name: "a_users", Restart: 1}, {Name: cluster.SlotName(0xb), Active: true}}
		steps, kept := Plan(append(others, c.have...), []cluster.SlotTarget{c.member}, end, c.space)
		var actions []string
		for _, s := range steps {
			if s.Slot != name || s.Act == Advance && s.To != end {
				t.Errorf("%s: %+v", c.what, s)
			}
			actions = append(actions, string(s.Act))
		}
		retained := ""
		if len(kept) > 0 {
			retained = fmt.Sprintf("%d of %d", kept[0].Bytes/gb, kept[0].Most/gb)
			if kept[0].Gone {
				retained = "gone"
			}
		}
		if got := strings.Join(actions, " "); got != c.want || retained != c.kept {
			t.Errorf("%s: %q and %q, want %q and %q", c.what, got, retained, c.want, c.kept)
		}
	}
}

// TestFormerMembers: the slot of a former member is dropped; users' slots stay.
func TestFormerMembers(t *testing.T) {
	steps, _ := Plan([]Slot{{Name: "a_users"}, {Name: "pgq_of_a_user"}, {Name: cluster.SlotName(0xb)}}, nil, gb, cluster.Space{})
	if len(steps) != 1 || steps[0] != (Step{Act: Drop, Slot: cluster.SlotName(0xb)}) {
		t.Errorf("%+v", steps)
	}
}

// TestArchive: the slot of the backups always exists, and retains no more than that of an absent member. Without
// backups it is dropped.
func TestArchive(t *testing.T) {
	disk := cluster.Space{Known: true, Size: 100 * gb, Free: 60 * gb, Segment: 16 * mb}
	const end = 200 * gb
	at := cluster.SlotTarget{Archive: true, End: end - gb}
	for _, c := range []struct {
		what    string
		have    []Slot
		members []cluster.SlotTarget
		want    string
	}{
		{"there is none", nil, []cluster.SlotTarget{at}, "make"},
		{"it is invalidated", []Slot{{Name: cluster.ArchiveSlot, Lost: true}}, []cluster.SlotTarget{at}, "drop make"},
		{"the archive has more", []Slot{{Name: cluster.ArchiveSlot, Restart: end - 2*gb}}, []cluster.SlotTarget{at}, "advance"},
		{"the archive is far behind", []Slot{{Name: cluster.ArchiveSlot, Restart: end - 19*gb}}, []cluster.SlotTarget{{Archive: true}}, ""},
		{"it would keep more than a fifth of the disk", []Slot{{Name: cluster.ArchiveSlot, Restart: end - 21*gb}}, []cluster.SlotTarget{{Archive: true}}, "drop"},
		{"there are no backups any more", []Slot{{Name: cluster.ArchiveSlot, Restart: end}}, nil, "drop"},
	} {
		steps, kept := Plan(c.have, c.members, end, disk)
		var actions []string
		for _, s := range steps {
			actions = append(actions, string(s.Act))
		}
		if got := strings.Join(actions, " "); got != c.want || len(kept) > 0 {
			t.Errorf("%s: %q, %v", c.what, got, kept)
		}
	}
}
