// SPDX-License-Identifier: Apache-2.0

package cluster

import "testing"

func TestNameOf(t *testing.T) {
	for word, want := range map[string]NodeName{"pg1": "pg1", "Shop_DB_1": "shop-db-1", "_pg_": "pg", "_": "_", "": ""} {
		if got := NameOf(word); got != want {
			t.Errorf("%q is the node %q, want %q", word, got, want)
		}
	}
}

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

func TestMayJoin(t *testing.T) {
	s := State{Members: []Member{{Inc: 1, Name: "member"}}, Names: []NameOrder{{Name: "added"}, {Name: "removed", Out: true}}}
	for name, want := range map[NodeName][2]bool{"member": {true, true}, "added": {true, true}, "new": {false, true}, "removed": {false, false}} {
		if got := [2]bool{s.MayJoin(name, false), s.MayJoin(name, true)}; got != want {
			t.Errorf("%s may join, without and with a place among the peers: %v", name, got)
		}
	}
}
