// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pgquorum/pgquorum/api/doctor"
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
		if got := probeOf(&view.View{Peers: c.peers}).check(t.Context()); got.State != c.state || !strings.Contains(got.Text, c.wantText) {
			t.Errorf("got %+v, want %s with %q", got, c.state, c.wantText)
		}
	}
	replaced, fresh := peer("a", cluster.RoleDown), peer("a", cluster.RoleFollowing)
	replaced.Inc, fresh.Inc = 1, 2
	v := &view.View{Peers: []view.Peer{replaced, fresh}, State: &cluster.State{Members: []cluster.Member{{Name: "a", Inc: 2}}}}
	if got := probeOf(v).check(t.Context()); got.State != doctor.OK {
		t.Errorf("a node that has a new volume: %+v", got)
	}
	ln.Close()
}

func probeOf(v *view.View) portProbe {
	return portProbe{view: func() *view.View { return v }, dial: dialPort}
}

// TestSlowAnswerIsNoClosedPort: only a port that stays silent while its node is heard is called closed.
func TestSlowAnswerIsNoClosedPort(t *testing.T) {
	for name, c := range map[string]struct {
		answerTakes, statusAge time.Duration
		want                   string
	}{
		"slow":            {2 * time.Second, 0, doctor.OK},
		"all of it stops": {time.Hour, 3 * time.Second, doctor.Unknown},
		"firewall":        {time.Hour, 0, doctor.Trouble},
	} {
		synctest.Test(t, func(t *testing.T) {
			peer := view.Peer{Name: "b", Inc: 2, Host: "b", StatusAge: c.statusAge, Status: &cluster.Status{Role: cluster.RoleServing, Port: 5432}}
			p := probeOf(&view.View{Self: 1, Peers: []view.Peer{peer}})
			p.dial = func(ctx context.Context, _ string) error {
				select {
				case <-time.After(c.answerTakes):
					return nil
				case <-ctx.Done():
					return ctx.Err()
				}
			}
			if got := p.check(t.Context()); got.State != c.want {
				t.Errorf("%s: %+v", name, got)
			}
		})
	}
}
