// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
)

func primary(e cluster.Epoch) NodeUpdate {
	return clusterUpdate("now", view.Service{Epoch: e, Writes: true})
}
func standby(e cluster.Epoch) NodeUpdate {
	return clusterUpdate("now", view.Service{Epoch: e, Reads: true})
}
func notServing(e cluster.Epoch) NodeUpdate { return clusterUpdate("now", view.Service{Epoch: e}) }

func clusterUpdate(cluster string, s view.Service) NodeUpdate {
	s.Cluster = cluster
	return NodeUpdate{Service: s}
}

// healthyTable is a healthy cluster: a is primary in epoch 4. The links have the numbers 1, 2 and 3.
func healthyTable() *routingTable {
	t := newRoutingTable()
	for i, n := range []cluster.NodeName{"a", "b", "c"} {
		t.addLink(n, uint64(i+1), string(n))
	}
	t.applyUpdate("a", 1, primary(4))
	t.applyUpdate("b", 2, standby(4))
	t.applyUpdate("c", 3, standby(4))
	return &t
}

// TestRoutingTable: where new clients go after each event, and whether sessions on the old primary, a, must end.
func TestRoutingTable(t *testing.T) {
	for _, c := range []struct {
		name    string
		happens func(t *routingTable)
		writes  cluster.NodeName // empty: new clients wait
		reads   cluster.NodeName
		over    bool
	}{
		{"nothing", func(*routingTable) {}, "a", "b", false},
		{"a dies", func(t *routingTable) { t.removeLink("a", 1) }, "", "b", false},
		{"a dies, b has begun an election", func(t *routingTable) { t.removeLink("a", 1); t.applyUpdate("b", 2, notServing(5)) }, "", "", true},
		{"b is elected", func(t *routingTable) {
			t.removeLink("a", 1)
			t.applyUpdate("b", 2, primary(5))
			t.applyUpdate("c", 3, standby(5))
		}, "b", "c", true},
		{"only b is left", func(t *routingTable) { t.removeLink("a", 1); t.applyUpdate("b", 2, primary(5)); t.removeLink("c", 3) }, "b", "b", true},
		{"a lies: it still serves the old epoch", func(t *routingTable) { t.applyUpdate("b", 2, notServing(5)) }, "", "", true},
		{"a lies, and b serves the new one", func(t *routingTable) { t.applyUpdate("b", 2, primary(5)) }, "b", "b", true},
		{"a lies, and the nodes with the later epoch are gone", func(t *routingTable) {
			t.applyUpdate("b", 2, primary(5))
			t.removeLink("b", 2)
			t.removeLink("c", 3)
		}, "", "", true},
		{"a's lease has ended", func(t *routingTable) { t.applyUpdate("a", 1, notServing(4)) }, "", "b", false},
		{"a is silent and comes back", func(t *routingTable) { t.removeLink("a", 1); t.addLink("a", 9, "a"); t.applyUpdate("a", 9, primary(4)) }, "a", "b", false},
		{"a comes back and has sent no update", func(t *routingTable) { t.removeLink("a", 1); t.addLink("a", 9, "a") }, "", "b", false},
		{"a's updates arrive after the end of its link", func(t *routingTable) { t.removeLink("a", 1); t.addLink("a", 9, "a"); t.applyUpdate("a", 1, primary(4)) }, "", "b", false},
		{"the old link ends after the new one has begun", func(t *routingTable) {
			t.addLink("a", 9, "a")
			t.applyUpdate("a", 9, primary(4))
			t.removeLink("a", 1)
		}, "a", "b", false},
		{"c has come with the volume of another cluster", func(t *routingTable) {
			t.removeLink("c", 3)
			t.addLink("c", 9, "c")
			t.applyUpdate("c", 9, NodeUpdate{Cluster: "old", Epoch: 12})
		}, "a", "b", false},
		{"c is the primary of another cluster", func(t *routingTable) {
			t.applyUpdate("c", 3, NodeUpdate{Cluster: "old", Epoch: 12, Writes: true})
		}, "a", "b", false},
		{"a new cluster, which counts from 1", func(t *routingTable) {
			t.removeLink("a", 1)
			t.removeLink("b", 2)
			t.removeLink("c", 3)
			t.addLink("b", 9, "b")
			t.applyUpdate("b", 9, primary(1))
		}, "b", "b", false},
	} {
		tab := healthyTable()
		old, _ := tab.primary()
		c.happens(tab)
		writes, _ := tab.primary()
		reads, _ := tab.standby(nil)
		if writes.Node != c.writes || reads.Node != c.reads || tab.isObsolete(old) != c.over {
			t.Errorf("%s: writers to %q, readers to %q, old sessions over: %v", c.name, writes.Node, reads.Node, tab.isObsolete(old))
		}
	}
}

// TestReaderOfFrozenStandby: no epoch ends there, so the end of the link ends the session.
func TestReaderOfFrozenStandby(t *testing.T) {
	tab := healthyTable()
	b, _ := tab.standby(nil)
	if tab.isObsolete(b) {
		t.Fatal("over while the standby is there")
	}
	tab.removeLink("b", 2)
	if !tab.isObsolete(b) {
		t.Error("not over without a link")
	}
	tab.addLink("b", 9, "b")
	if !tab.isObsolete(b) {
		t.Error("not over with another link")
	}
}
