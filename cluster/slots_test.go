// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"slices"
	"testing"
)

// TestIsSlotName: a slot that counts as ours may be dropped.
func TestIsSlotName(t *testing.T) {
	for name, want := range map[string]bool{
		SlotName(7): true, SlotName(0): true, ArchiveSlot: true, slotPrefix + "7": false, slotPrefix + "mine": false, "0000000000000007": false,
	} {
		if IsSlotName(name) != want {
			t.Errorf("%s is ours: %t", name, !want)
		}
	}
}

// TestSynchronizedSlotsAreStable: the choice changes only when there is a reason, because each change is a reload.
func TestSynchronizedSlotsAreStable(t *testing.T) {
	a, b, c := Follower{1, 1 << 30}, Follower{2, 1<<30 + 5}, Follower{3, 1<<30 - SegmentBytes}
	name := func(f Follower) string { return SlotName(f.Inc) }
	for what, x := range map[string]struct {
		streaming []Follower
		last      []string
		want      []string
	}{
		"the furthest is the first choice":           {[]Follower{a, b, c}, nil, []string{name(b)}},
		"a few bytes are no reason":                  {[]Follower{a, b, c}, []string{name(a)}, []string{name(a)}},
		"a lag of one segment is a reason":           {[]Follower{a, b, c}, []string{name(c)}, []string{name(b)}},
		"a standby that does not stream is replaced": {[]Follower{a}, []string{name(b)}, []string{name(a)}},
		"with nobody there, consumers wait":          {nil, []string{name(b)}, nil},
		"at the same place, the order is fixed":      {[]Follower{{2, 7}, {1, 7}}, nil, []string{SlotName(1)}},
	} {
		if got := SynchronizedSlots(1, x.streaming, x.last); !slices.Equal(got, x.want) {
			t.Errorf("%s: %v, want %v", what, got, x.want)
		}
	}
	if got := SynchronizedSlots(2, []Follower{c, b, a}, nil); !slices.Equal(got, []string{name(a), name(b)}) {
		t.Errorf("two: %v", got)
	}
	if got := SynchronizedSlots(0, []Follower{a}, nil); got != nil {
		t.Errorf("commits wait for nobody, and consumers for %v", got)
	}
}
