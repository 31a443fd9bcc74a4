// SPDX-License-Identifier: Apache-2.0

package node

import (
	"net"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/cli/doctor"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
)

// TestCheckPeerPorts: a running but unreachable Postgres is trouble. A stopped one proves nothing about the network.
func TestCheckPeerPorts(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	open := ln.Addr().(*net.TCPAddr).Port
	peer := func(name cluster.NodeName, role cluster.Role) view.Peer {
		return view.Peer{Name: name, Host: "127.0.0.1", Status: &cluster.Status{Role: role, Port: open}}
	}
	shut := peer("shut", cluster.RoleFollowing)
	shut.Host = "127.0.0.2" // where nobody listens
	for _, c := range []struct {
		peers           []view.Peer
		state, wantText string
	}{
		{nil, doctor.OK, "no other node"},
		{[]view.Peer{peer("down", cluster.RoleDown), peer("down", cluster.RoleDown)}, doctor.Unknown, "reach Postgres on down"},
		{[]view.Peer{peer("b", cluster.RoleServing), peer("a", cluster.RoleFollowing)}, doctor.OK, "the others"},
		{[]view.Peer{peer("a", cluster.RoleServing), shut}, doctor.Trouble, "shut (dial tcp 127.0.0.2"},
	} {
		if got := checkPeerPorts(t.Context(), &view.View{Peers: c.peers}); got.State != c.state || !strings.Contains(got.Text, c.wantText) {
			t.Errorf("got %+v, want %s with %q", got, c.state, c.wantText)
		}
	}
	replaced, fresh := peer("a", cluster.RoleDown), peer("a", cluster.RoleFollowing)
	replaced.Inc, fresh.Inc = 1, 2
	v := &view.View{Peers: []view.Peer{replaced, fresh}, State: &cluster.State{Members: []cluster.Member{{Name: "a", Inc: 2}}}}
	if got := checkPeerPorts(t.Context(), v); got.State != doctor.OK {
		t.Errorf("a node that has a new volume: %+v", got)
	}
	ln.Close()
}
