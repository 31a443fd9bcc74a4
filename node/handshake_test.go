// SPDX-License-Identifier: Apache-2.0

package node

import (
	"errors"
	"log/slog"
	"net"
	"strings"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/raft"
	"github.com/pgquorum/pgquorum/raft/fsm"
	"github.com/pgquorum/pgquorum/raft/transport"
)

// TestMessageOfAnotherCluster: links and messages from another cluster ID are rejected. Such an ID comes from a forced
// recovery (PROTOCOL 9.10) or from a foreign volume.
func TestMessageOfAnotherCluster(t *testing.T) {
	n := runningMember(t)
	for id, ok := range map[string]bool{"ours": true, "theirs": false, "": true} { // empty: it has still to join
		if err := n.acceptLink(transport.Hello{Name: "b", Node: 2, Cluster: id}); (err == nil) != ok {
			t.Errorf("link of cluster %q: %v", id, err)
		}
	}
	sendFrom := func(from cluster.Incarnation, id string) {
		n.links.handleEnvelope(transport.Hello{Node: from}, cluster.Envelope{ClusterID: id, Detach: &cluster.Detach{Epoch: 9}})
	}
	sendFrom(7, "theirs")
	sendFrom(8, "")
	sendFrom(2, "ours")
	received := func() map[cluster.Incarnation]bool {
		who := map[cluster.Incarnation]bool{}
		if err := n.loop.Query(t.Context(), func(m *agent.Machine) {
			for _, p := range m.View().Peers {
				who[p.Inc] = true
			}
		}); err != nil {
			t.Fatal(err)
		}
		return who
	}
	for end := time.Now().Add(10 * time.Second); !received()[2]; { // the loop takes them in their order
		if time.Now().After(end) {
			t.Fatal("a message from the own cluster is not delivered")
		}
	}
	if who := received(); who[7] || who[8] {
		t.Errorf("heard: %v", who)
	}
}

// TestRolledBackVolume: its links are refused by what was applied, and after a kill by what the log says until that is
// applied again (PROTOCOL 1.13).
func TestRolledBackVolume(t *testing.T) {
	store, err := raft.NewMemStore([]uint64{1}, nil)
	if err != nil {
		t.Fatal(err)
	}
	register := cluster.Command{Register: &cluster.Register{Inc: 2, Boot: cluster.Boot{Number: 2, ID: 20}}}
	entry := &raftpb.Entry{Index: new(uint64(2)), Term: new(uint64(1)), Data: register.Encode()}
	if err := store.Save(nil, []*raftpb.Entry{entry}, nil, true); err != nil {
		t.Fatal(err)
	}
	n := &node{opt: Options{Agent: agent.Options{Self: 1, Name: "a"}}, pg: &fakePG{}}
	n.fsm.Changed = func(fsm.Change) error { return nil }
	id := "c"
	n.clusterID.Store(&id)
	applied := func(index, boot uint64) {
		t.Helper()
		s := cluster.State{Level: 1, ClusterID: id, Seed: "s", Members: []cluster.Member{{Inc: 2, Name: "b", Boot: cluster.Boot{Number: boot, ID: 10 * boot}}}}
		if err := n.fsm.Restore(index, s.Encode()); err != nil {
			t.Fatal(err)
		}
	}
	hello := func(boots ...cluster.Boot) error {
		return n.acceptLink(transport.Hello{Name: "b", Node: 2, Cluster: id, Boot: boots[len(boots)-1], Boots: boots})
	}
	old := []cluster.Boot{{Number: 1, ID: 10}, {Number: 2, ID: 21}}
	if err := n.fsm.ReadLog(store); err != nil {
		t.Fatal(err)
	}
	applied(1, 1)
	if hello(old...) == nil {
		t.Error("accepted despite the log")
	}
	if err := hello(append(old[:1:1], cluster.Boot{Number: 2, ID: 20}, cluster.Boot{Number: 3, ID: 30})...); err != nil {
		t.Errorf("the volume itself: %v", err)
	}
	applied(2, 1) // as if that Register had been refused
	if err := hello(old...); err != nil {
		t.Errorf("refused for a Register that came to nothing: %v", err)
	}
	if applied(3, 2); hello(old...) == nil {
		t.Error("accepted despite the state")
	}
}

// TestLinkBeforeTheState: a node that starts lets a rolled-back volume in, because it knows nothing yet. That link ends
// when the node has read its state (PROTOCOL 1.13).
func TestLinkBeforeTheState(t *testing.T) {
	id := "ours"
	n := &node{opt: Options{Agent: agent.Options{Self: 1, Name: "a"}}, pg: &fakePG{}, persisted: persistedState{level: 1}}
	n.clusterID.Store(&id)
	// It need not run.
	n.loop = agent.NewLoop(agent.LoopOptions{Machine: n.opt.Agent, Shell: nopShell{}, Clock: Now, Log: slog.New(slog.DiscardHandler)})
	n.fsm.Changed = n.stateChanged
	tr := startTransport(t, transport.Hello{Name: "a", Node: 1, Cluster: "ours"}, n.acceptLink)
	n.tr.Store(tr)
	links := func(want int, otherwise string) {
		t.Helper()
		for end := time.Now().Add(10 * time.Second); len(tr.Links()) != want; time.Sleep(time.Millisecond) {
			if time.Now().After(end) {
				t.Fatal(otherwise)
			}
		}
	}
	old := cluster.Boot{Number: 2, ID: 21}
	startTransport(t, transport.Hello{Name: "b", Node: 2, Cluster: "ours", Boot: old, Boots: []cluster.Boot{old}}, func(transport.Hello) error { return nil },
		transport.Peer{Name: "a", Host: "127.0.0.1", Port: tr.Addr().(*net.TCPAddr).Port})
	links(1, "no link comes up before the state is read")
	s := cluster.State{Level: 1, ClusterID: "ours", Seed: "s", Members: []cluster.Member{{Inc: 2, Name: "b", Boot: cluster.Boot{Number: 2, ID: 20}}}}
	if err := n.fsm.Restore(1, s.Encode()); err != nil {
		t.Fatal(err)
	}
	links(0, "the link of a rolled-back volume stays")
}

// TestMismatchedVolumes: why two volumes do not belong together is known by its kind, so that `pgquorum status` can say
// it first.
func TestMismatchedVolumes(t *testing.T) {
	n := runningMember(t)
	n.fsm.Changed = func(fsm.Change) error { return nil }
	s := cluster.State{Level: 1, ClusterID: "ours", Members: []cluster.Member{{Inc: 1, Name: "a"}, {Inc: 2, Name: "b", Boot: cluster.Boot{Number: 2, ID: 20}}}}
	if err := n.fsm.Restore(1, s.Encode()); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		hello transport.Hello
		want  cluster.Mismatch
	}{
		{transport.Hello{Name: "b", Node: 2, Cluster: "theirs"}, cluster.OtherCluster},
		{transport.Hello{Name: "b", Node: 2, Cluster: "ours", Boots: []cluster.Boot{{Number: 2, ID: 21}}}, cluster.StalePeer},
		{transport.Hello{Name: "b", Node: 1, Cluster: "ours"}, cluster.StalePeer},
		{transport.Hello{Name: "a", Node: 1, Cluster: "ours"}, cluster.StaleSelf}, // this one has another name today
	} {
		var m *transport.MismatchError
		if err := n.acceptLink(c.hello); !errors.As(err, &m) || m.Mismatch != c.want {
			t.Errorf("%+v: %v, want %s", c.hello, err, c.want)
		}
	}
}

// TestRemovedIsRefused: a removed member is rejected permanently, with the reason. A removed name is rejected until it
// is added again.
func TestRemovedIsRefused(t *testing.T) {
	n := runningMember(t)
	n.fsm.Changed = func(fsm.Change) error { return nil }
	s := cluster.State{Level: 1, ClusterID: "ours", Removed: []cluster.Incarnation{2}, Names: []cluster.NameRequest{{Name: "b", Out: true}}}
	if err := n.fsm.Restore(1, s.Encode()); err != nil {
		t.Fatal(err)
	}
	var removed *transport.RemovedError
	if err := n.acceptLink(transport.Hello{Name: "b", Node: 2}); !errors.As(err, &removed) || !strings.Contains(err.Error(), "pgquorum member add b") {
		t.Errorf("the old volume: %v", err)
	}
	if err := n.acceptLink(transport.Hello{Name: "b", Node: 3}); err != nil {
		t.Errorf("a new volume, which may be the leader that this node lacks: %v", err)
	}
	n.hasLeader.Store(true)
	if err := n.acceptLink(transport.Hello{Name: "b", Node: 3}); err == nil || errors.As(err, &removed) {
		t.Errorf("a new volume: %v", err)
	}
	s.Members = []cluster.Member{{Inc: n.opt.Agent.Self, Name: "a", Boot: cluster.Boot{Number: 1, ID: 7}}}
	if err := n.fsm.Restore(2, s.Encode()); err != nil {
		t.Fatal(err)
	}
	if err := n.acceptLink(transport.Hello{Name: "b", Node: 3}); err != nil {
		t.Errorf("a new volume, while this node may have missed a command: %v", err)
	}
	if err := n.acceptLink(transport.Hello{Name: "c", Node: 4, Refused: "removed", Removed: true}); err != nil {
		t.Error(err)
	}
	for end := time.Now().Add(10 * time.Second); ; {
		var v *view.View
		if err := n.loop.Query(t.Context(), func(m *agent.Machine) { v = m.View() }); err != nil || v.Removed == "removed" {
			break
		}
		if time.Now().After(end) {
			t.Fatal("the agent is not notified that this node was removed")
		}
	}
}
