// SPDX-License-Identifier: Apache-2.0

package cluster

import "testing"

func TestModeInForce(t *testing.T) {
	quorum, async := Durability{Mode: ModeQuorum}, Durability{Mode: ModeAsync}
	for s, want := range map[*State]Mode{
		{D: quorum}: ModeQuorum, {D: quorum, Pending: &async}: ModeAsync, {D: async, Pending: &quorum}: ModeAsync,
	} {
		if got := s.ModeInForce(); got != want {
			t.Errorf("%v, pending %v: %s", s.D, s.Pending, got)
		}
	}
}
