// SPDX-License-Identifier: Apache-2.0

package cluster

import "testing"

func TestMayJoin(t *testing.T) {
	s := State{Members: []Member{{Inc: 1, Name: "member"}}, Names: []NameRequest{{Name: "added"}, {Name: "removed", Out: true}}}
	for name, want := range map[NodeName][2]bool{"member": {true, true}, "added": {true, true}, "new": {false, true}, "removed": {false, false}} {
		if got := [2]bool{s.MayJoin(name, false), s.MayJoin(name, true)}; got != want {
			t.Errorf("%s may join, without and with a place among the peers: %v", name, got)
		}
	}
}
