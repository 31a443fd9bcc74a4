// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"fmt"
	"strings"
	"testing"
)

// TestPromotedGenesis: a promoted standby cluster begins with the most WAL, and never with an empty database (PROTOCOL 23.5).
func TestPromotedGenesis(t *testing.T) {
	copied := func(t Timeline, lsn LSN) Offer {
		return Offer{System: 7, Follow: &FollowStatus{Promoted: true, End: Position{t, lsn}}}
	}
	other := copied(1, 5)
	other.System = 8
	for want, offers := range map[string][]Offer{
		"c, waits for a copy: true":   {copied(1, 100), copied(1, 90), copied(1, 101)},
		"b, waits for a copy: true":   {copied(1, 200), copied(2, 150), copied(2, 150)},
		"b, waits for a copy: false":  {copied(0, 0), copied(1, 90), {}},
		"no node has a complete copy": {copied(0, 0), {}, {}},
		"followed different servers":  {copied(1, 100), other, {}},
		"b has other data":            {copied(1, 100), {HasData: true, System: 8}, {}},
	} {
		names := []NodeName{"a", "b", "c"}
		for i := range offers {
			offers[i].Name, offers[i].Inc, offers[i].Settings.Peers = names[i], Incarnation(i+1), names
		}
		s, err := Genesis(offers)
		got := fmt.Sprint(err)
		if err == nil {
			got = fmt.Sprintf("%s, waits for a copy: %t", s.NameOf(s.Founder), s.NeedsCopy)
		}
		if !strings.Contains(got, want) {
			t.Errorf("%s, want %s", got, want)
		}
	}
}
