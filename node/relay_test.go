// SPDX-License-Identifier: Apache-2.0

package node

import (
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/raft/transport"
)

// TestWhoMayRelay: only a linked member with data (PROTOCOL 16.42).
func TestWhoMayRelay(t *testing.T) {
	state := &cluster.State{Members: []cluster.Member{
		{Inc: 1, Name: "standby"}, {Inc: 2, Name: "witness", Witness: true}, {Inc: 3, Name: "unlinked"}, {Inc: 4, Name: "replaced"},
	}}
	var links []transport.LinkInfo
	for name, volume := range map[cluster.NodeName]cluster.Incarnation{"standby": 1, "witness": 2, "replaced": 5, "newcomer": 6} {
		links = append(links, transport.LinkInfo{Peer: transport.Hello{Name: name, Node: volume}})
	}
	for name, want := range map[cluster.NodeName]bool{"standby": true, "witness": false, "unlinked": false, "replaced": false, "newcomer": false} {
		may := linkedDataMember(state, links, name) != nil
		if may != want {
			t.Errorf("%s may relay: %t", name, may)
		}
	}
}
