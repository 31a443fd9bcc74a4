// SPDX-License-Identifier: Apache-2.0

package node

import (
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/raft/transport"
)

func TestAddressHints(t *testing.T) {
	up := []transport.LinkInfo{
		{Peer: transport.Hello{Name: "b", Address: "b.lan:7000"}, RemoteAddress: "[fd00::2]:40000"},
		{Peer: transport.Hello{Name: "c", Address: "c:7432", Reached: map[cluster.NodeName]string{"b": "10.0.0.2:7000", "d": "10.0.0.4:7432"}}, Dialled: true},
	}
	for name, want := range map[cluster.NodeName]string{"b": "b.lan:7000 [fd00::2]:7000 10.0.0.2:7000", "c": "", "d": "10.0.0.4:7432"} {
		if got := strings.Join(addressHints(up, name), " "); got != want {
			t.Errorf("%s: %s", name, got)
		}
	}
}
