// SPDX-License-Identifier: Apache-2.0

package cluster

import "testing"

// TestLinkRefusal: only a node that is up to date refuses a new volume for its name alone (PROTOCOL 9.13.b).
func TestLinkRefusal(t *testing.T) {
	const member, givenUp, removed, newcomer = 1, 2, 3, 4
	s := State{
		Members: []Member{{Inc: member, Name: "a"}, {Inc: givenUp, Name: "b", GivenUp: 1}},
		Removed: []Incarnation{removed}, Names: []NameRequest{{Name: "c", Out: true}},
	}
	for _, c := range []struct {
		name                     NodeName
		inc                      Incarnation
		upToDate, refused, final bool
	}{
		{name: "a", inc: member, upToDate: true},
		{name: "b", inc: givenUp, refused: true, final: true},
		{name: "c", inc: removed, refused: true, final: true},
		{name: "c", inc: newcomer, upToDate: true, refused: true},
		{name: "c", inc: newcomer},
	} {
		if why, final := s.LinkRefusal(c.name, c.inc, c.upToDate); (why != "") != c.refused || final != c.final {
			t.Errorf("%+v: %q, final: %t", c, why, final)
		}
	}
}
