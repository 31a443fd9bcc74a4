// SPDX-License-Identifier: Apache-2.0

package node

import (
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// TestLastPrimaryRewindsLast: a demoted site keeps one whole copy, but waits for no peer that cannot make another.
func TestLastPrimaryRewindsLast(t *testing.T) {
	rewinds := cluster.Offer{Follow: &cluster.FollowStatus{State: cluster.FollowRewinding}}
	streams := cluster.Offer{Follow: &cluster.FollowStatus{State: cluster.FollowStreaming}}
	for name, c := range map[string]struct {
		peers  []cluster.Offer
		absent int
		waited time.Duration
		waits  bool
	}{
		"both rewind":         {[]cluster.Offer{rewinds, rewinds}, 0, time.Hour, true},
		"one streams":         {[]cluster.Offer{rewinds, streams}, 0, 0, false},
		"both change over":    {nil, 2, 0, true},
		"only a witness runs": {[]cluster.Offer{{Witness: true}}, 1, changeoverWait, false},
		"a single node":       {nil, 0, 0, false},
	} {
		if got := peersRejoin(c.peers, c.absent, c.waited); got != c.waits {
			t.Errorf("%s: waits is %v", name, got)
		}
	}
}
