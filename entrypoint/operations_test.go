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
	m    *agent.Machine
	took []cluster.Op
}

func newSingleAgent() *agent.Machine {
	return agent.New(agent.Options{Self: 1, Name: "a", State: &cluster.State{
		Level: cluster.Level, Phase: cluster.PhasePromoted, Members: []cluster.Member{{Inc: 1, Name: "a", Voter: true}},
		Configs: []cluster.VoterConfig{{Index: 1, Voters: []cluster.Incarnation{1}}}, Epochs: []cluster.EpochRecord{{Epoch: 1, Primary: 1, Timeline: 1}},
	}})
}

func (*singleNode) View() *view.View { return &view.View{Now: 1} }

func (n *singleNode) Request(_ context.Context, r cluster.Request) (cluster.Response, error) {
	n.took = append(n.took, r.Op)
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

// TestOperations runs each operation from the command line, through the real socket, against a real agent: it has a
// command, and the agent knows it. The other commands that query the node use the same socket.
func TestOperations(t *testing.T) {
	n := &singleNode{m: newSingleAgent()}
	command := serveLocalSocket(t, api.Options{Node: n, CA: func() []byte { return []byte("certificate") }})
	const unknown = "does not support the command"
	if r, _ := n.Request(t.Context(), cluster.Request{Op: "nonsense"}); !strings.Contains(r.Msg, unknown) {
		t.Errorf("the agent's answer to nonsense: %+v", r)
	}
	for _, o := range cluster.Operations() {
		n.took = nil
		line := string(o.Op)
		if o.Names {
			if code, out := command(strings.Fields(line)...); code != exitUsage || !strings.Contains(out, "NODE") {
				t.Errorf("pgquorum %s without a name: code %d: %s", line, code, out)
			}
			line += " b"
		}
		line += map[cluster.Op]string{cluster.OpConfigSet: " a=b", cluster.OpConfigReset: " a", cluster.OpHBAAdd: " local all all peer", cluster.OpHBARemove: " 1"}[o.Op]
		byShell := o.Configures || o.Op == cluster.OpReload || o.Op == cluster.OpPromote // these never reach the agent of a real node
		if _, out := command(strings.Fields(line)...); len(n.took) != 1 || n.took[0] != o.Op || strings.Contains(out, unknown) && !byShell {
			t.Errorf("pgquorum %s: the agent received %v: %s", o.Op, n.took, out)
		}
	}
	for name, want := range map[string]int{"status": 2, "health": 0, "ca": 0} { // status: there is no primary
		if code, out := command(name); code != want {
			t.Errorf("pgquorum %s: code %d: %s", name, code, out)
		}
	}
}
