// SPDX-License-Identifier: Apache-2.0

package model

import "testing"

// TestStoppingStandbyLeavesSet: the world "planned stops" would also be safe if no standby ever left the durability set.
// So this shows that one does, and only if it stops alone (PROTOCOL 3.4.a).
func TestStoppingStandbyLeavesSet(t *testing.T) {
	const primary, standby, witness = 0, 1, 2
	for name, c := range map[string]struct {
		stopping []int
		leaves   bool
	}{
		"nobody":          {nil, false},
		"the standby":     {[]int{standby}, true},
		"both data nodes": {[]int{standby, primary}, false},
		"and the witness": {[]int{standby, witness}, false},
	} {
		m := New(world(withStops), Sound)
		s, err := m.initial()
		if err != nil {
			t.Fatal(err)
		}
		for _, i := range c.stopping {
			m.announceStop(s, i)
		}
		if got := m.changeByTable(s); got != c.leaves || s.bad != 0 {
			t.Errorf("%s: the set changes: %t; %s", name, got, s.bad)
		}
	}
}
