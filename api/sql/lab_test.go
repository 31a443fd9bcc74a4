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
	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/store/storetest"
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
	return &view.View{
		Name: "pg2", Self: pg2, Version: "0.1", Leader: pg1, Term: 4, Applied: 11, Registered: true, Now: time.Minute, Decision: "follows pg1",
		Local: cluster.Status{Role: cluster.RoleFollowing, Epoch: 2, Position: cluster.Position{Timeline: 2, LSN: 0x5000100}, Known: true, Streaming: true, Said: "a secret"},
		Peers: []view.Peer{{Name: "pg1", Inc: pg1, Linked: true, Status: &serving}},
		State: &cluster.State{
			Level: cluster.Level, ClusterID: "7c1f", Phase: cluster.PhasePromoted, Members: []cluster.Member{{Inc: pg1, Name: "pg1", Voter: true}, {Inc: pg2, Name: "pg2", Voter: true}},
			Configs: []cluster.VoterConfig{{Index: 1, Voters: all}}, D: cluster.Durability{Set: all, K: 1, Mode: cluster.ModeQuorum},
			Epochs: []cluster.EpochRecord{{Epoch: 1, Primary: pg2, Timeline: 1}, {Epoch: 2, Primary: pg1, Timeline: 2, Cause: cluster.CauseEvidence, Down: 1766509512000, Served: 1766509512345}},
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
	if r.Op == cluster.OpSwitchover {
		select {
		case <-n.end:
		case <-ctx.Done():
			return cluster.Response{}, errors.New("the node is stopping")
		}
	}
	return cluster.Response{OK: r.Target != "pg9", Msg: string(r.Op) + " " + string(r.Target)}, nil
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
	s := New(api.Options{Node: n, Store: storetest.NewService(), Log: slog.New(slog.DiscardHandler)}, func(_ context.Context, node, id string) (Operation, error) {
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
