// SPDX-License-Identifier: Apache-2.0

package sql

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/api"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/store/storetest"
	"github.com/pgquorum/pgquorum/cluster/view"
)

// node is the standby pg2 of a cluster of two, which has had one failover.
type node struct {
	mu   sync.Mutex
	took []cluster.Request
	end  chan struct{} // a switchover ends when it is closed
}

func (n *node) View() *view.View {
	const pg1, pg2 = cluster.Incarnation(0x1111), cluster.Incarnation(0x2222)
	all := []cluster.Incarnation{pg1, pg2}
	serving := cluster.Status{Role: cluster.RoleServing, Epoch: 2, Position: cluster.Position{Timeline: 2, LSN: 0x5000148}, Known: true, Serving: true, LeaseLeftMS: 1800, RaftMatch: 12}
	serving.Config = &cluster.ConfigStatus{Version: 2, Pending: []string{"shared_buffers"}, Own: map[string]string{"work_mem": "1MB"}, Invalid: "a secret"}
	first := cluster.ConfigValues{cluster.FileHBA.Key(""): "local all all trust\n"}
	return &view.View{
		Name: "pg2", Self: pg2, Version: "0.1", Leader: pg1, Term: 4, Applied: 11, Registered: true, Now: time.Minute, Decision: "follows pg1",
		Local: cluster.Status{Role: cluster.RoleFollowing, Epoch: 2, Position: cluster.Position{Timeline: 2, LSN: 0x5000100}, Known: true, Streaming: true, Said: "a secret",
			Config: &cluster.ConfigStatus{Version: 2, Limits: map[string]int{"max_connections": 200}},
		},
		Peers: []view.Peer{{Name: "pg1", Inc: pg1, Linked: true, Status: &serving}},
		State: &cluster.State{
			Level: cluster.Level, ClusterID: "7c1f", Phase: cluster.PhasePromoted, Members: []cluster.Member{{Inc: pg1, Name: "pg1", Voter: true}, {Inc: pg2, Name: "pg2", Voter: true}},
			Configs: []cluster.VoterConfig{{Index: 1, Voters: all}}, D: cluster.Durability{Set: all, K: 1, Mode: cluster.ModeQuorum},
			Epochs: []cluster.EpochRecord{{Epoch: 1, Primary: pg2, Timeline: 1}, {Epoch: 2, Primary: pg1, Timeline: 2, Cause: cluster.CauseEvidence, Down: 1766509512000, Served: 1766509512345}},
			ConfigVersions: []cluster.ConfigVersion{
				{Version: 1, By: "pg2", How: "first", Values: first},
				{Version: 2, At: 1766509600000, By: "pg1", How: "config set", Values: first.With(cluster.ConfigEdits{cluster.FileAuto.Key("search_path"): new("")})},
			},
			Restart: &cluster.RollingRestart{Turns: []cluster.RestartTurn{{Node: pg2}}}, Scheduled: &cluster.ScheduledSwitchover{At: 1801360800000, From: pg1},
			History: []cluster.DecisionRecord{
				{Index: 3, Epoch: 1, What: "formed"},
				{Index: 9, Epoch: 2, What: "elect", Rule: "F250", Detail: "pg1 has the best position ä", At: 1766509512100, Reports: []string{"pg1 had 1:0/3000000"}},
			},
		},
	}
}

func (n *node) Request(ctx context.Context, r cluster.Request) (cluster.Response, error) {
	n.mu.Lock()
	n.took = append(n.took, r)
	n.mu.Unlock()
	if r.Config != nil && r.Config.Set["slow"] != "" {
		time.Sleep(4 * initialWait) // Postgres checks the value
		return cluster.OutcomeRefused.Response("Postgres refuses the value"), nil
	}
	if r.Op == cluster.OpSwitchover && r.At == 0 && !r.Cancel {
		select {
		case <-n.end:
		case <-ctx.Done():
			return cluster.Response{}, errors.New("the node is stopping")
		}
	}
	return cluster.Response{OK: r.Target != "pg9", Msg: string(r.Op) + " " + string(r.Target)}, nil
}

// await removes the oldest request that has arrived. A call may return before its request has.
func (n *node) await(t *testing.T) cluster.Request {
	t.Helper()
	for deadline := time.Now().Add(5 * time.Second); time.Now().Before(deadline); time.Sleep(time.Millisecond) {
		n.mu.Lock()
		took := n.took
		n.took = took[min(1, len(took)):]
		n.mu.Unlock()
		if len(took) > 0 {
			return took[0]
		}
	}
	t.Fatal("no request has arrived")
	return cluster.Request{}
}

func nodeConfig(_ context.Context, node string) (cluster.NodeConfig, error) {
	if node == "pg9" {
		return cluster.NodeConfig{}, errors.New("pg9 is not a member")
	}
	return cluster.NodeConfig{
		Settings: []cluster.NodeSetting{{Name: "node", Value: node, Source: cluster.SourceClusterAuto, Pending: true, InEffect: "old"}},
		HBA:      cluster.NodeFile{Source: cluster.SourceClusterFile, Rules: []string{"local all all trust"}},
	}, nil
}

// start serves a node in SQL in a directory of its own, which it returns.
func start(t *testing.T, dir string) *node {
	t.Helper()
	ln, err := Listen(dir)
	if err != nil {
		t.Fatal(err)
	}
	n := &node{end: make(chan struct{})}
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	s := New(api.Options{Node: n, Config: nodeConfig, Store: storetest.NewService(), Log: slog.New(slog.DiscardHandler)}, func(_ context.Context, node, id string) (Operation, error) {
		if node == "pg1" {
			return Operation{ID: id, State: done}, nil
		}
		return Operation{}, context.DeadlineExceeded
	})
	go func() { ended <- s.Serve(ctx, ln) }()
	t.Cleanup(func() {
		cancel()
		<-ended
	})
	return n
}

// shortTempDir makes a directory whose name is short enough for a socket.
func shortTempDir(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "pgq")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}
