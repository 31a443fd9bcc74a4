// SPDX-License-Identifier: Apache-2.0

package main

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/api"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
)

// singleNode is the node behind the local socket: an agent that is its cluster's only member.
type singleNode struct {
	m *agent.Machine
}

func newSingleAgent() *agent.Machine {
	return agent.New(agent.Options{Self: 1, Name: "a", State: &cluster.State{
		Level: cluster.Level, Phase: cluster.PhasePromoted, Members: []cluster.Member{{Inc: 1, Name: "a", Voter: true}},
		Configs: []cluster.VoterConfig{{Index: 1, Voters: []cluster.Incarnation{1}}}, Epochs: []cluster.EpochRecord{{Epoch: 1, Primary: 1, Timeline: 1}},
	}})
}

func (*singleNode) View() *view.View { return &view.View{Now: 1} }

func (n *singleNode) Request(_ context.Context, r cluster.Request) (cluster.Response, error) {
	for _, a := range n.m.Step(0, agent.Requested{Request: r}) {
		if a, ok := a.(agent.Answer); ok {
			return a.Response, nil
		}
	}
	return cluster.Response{OK: true, Msg: "begun"}, nil
}

// serveLocalSocket serves a local socket, and returns what runs the program beside it.
func serveLocalSocket(t *testing.T, o api.Options) func(args ...string) (code int, out string) {
	t.Helper()
	dir, err := os.MkdirTemp("", "pgq") // t.TempDir is too long for a socket
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	if err := os.Mkdir(filepath.Join(dir, "run"), 0o700); err != nil {
		t.Fatal(err)
	}
	ln, err := api.ListenSocket(filepath.Join(dir, "run"), -1, -1)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- api.ServeLocal(ctx, ln, api.NewLocal(o), nil) }()
	t.Cleanup(func() {
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
	return func(args ...string) (code int, out string) {
		var b bytes.Buffer
		code = run(ctx, args, []string{"PGQUORUM_PEERS=a", "PGQUORUM_STATE_DIR=" + dir}, strings.NewReader(""), &b, &b)
		return code, b.String()
	}
}

func TestQueriesUseTheSocket(t *testing.T) {
	n := &singleNode{m: newSingleAgent()}
	command := serveLocalSocket(t, api.Options{Node: n, CA: func() []byte { return []byte("certificate") }})
	for name, want := range map[string]int{"status": 2, "health": 0, "ca": 0} { // status: there is no primary
		if code, out := command(name); code != want {
			t.Errorf("pgquorum %s: code %d: %s", name, code, out)
		}
	}
}
