// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"slices"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
)

// TestClusterChoice: clients are routed to the cluster that most nodes belong to, whichever reports first. A node that was
// recovered alone serves once the others are known to be gone (PROTOCOL 16.15).
func TestClusterChoice(t *testing.T) {
	here, alone := primary(4), clusterUpdate("alone", view.Service{Epoch: 1004, Writes: true, Former: "older now"})
	foreign := clusterUpdate("strange", view.Service{Epoch: 1004, Writes: true, Former: "other"})
	up := func(node cluster.NodeName, link uint64, n NodeUpdate) []Event {
		return []Event{LinkUp{Node: node, Link: link}, UpdateReceived{Node: node, Link: link, News: n}}
	}
	gone := func(node cluster.NodeName) []Event { return []Event{NodeKnown{Node: node, Silent: true}} }
	healthy := slices.Concat(up("a", 1, here), up("b", 2, standby(4)))
	lost := slices.Concat(healthy, []Event{LinkDown{Node: "a", Link: 1}, LinkDown{Node: "b", Link: 2}})
	for _, c := range []struct {
		name   string
		events []Event
		want   cluster.NodeName
		mixed  string
	}{
		{"one node reports", up("a", 1, here), "", ""},
		{"two nodes report", healthy, "a", ""},
		{"the foreign node reports first", up("c", 3, foreign), "", ""},
		{"then one of the others", slices.Concat(up("c", 3, foreign), up("a", 1, here)), "", "the volumes of a and c are from different clusters: compare pgquorum status there"},
		{"then both", slices.Concat(up("c", 3, foreign), healthy), "a",
			"not routing to c, whose volume is from another cluster than a and b: restart c with its own volume, or move that one aside"},
		{"both start again", slices.Concat(healthy, up("c", 3, alone), lost[4:]), "", ""},
		{"both are away for long, and the foreign node is not from their cluster", slices.Concat(lost, up("c", 3, foreign), gone("a"), gone("b")), "",
			"not routing to c, whose volume is from another cluster than before: restart this gateway if the previous cluster is gone for good"},
		{"the foreign node is alone after an update from the others", slices.Concat(up("a", 1, here), up("c", 3, foreign), []Event{LinkDown{Node: "a", Link: 1}}, gone("a"), gone("b")), "",
			"not routing to c, whose volume is from another cluster than before: restart this gateway if the previous cluster is gone for good"},
		{"one was recovered alone", slices.Concat(lost, gone("a"), gone("b"), up("c", 3, alone)), "c", ""},
		{"the gateway starts later", slices.Concat(up("c", 3, alone), gone("a"), gone("b")), "c", ""},
		{"an old one comes back", slices.Concat(up("c", 3, alone), gone("a"), gone("b"), up("a", 1, notServing(4))), "c",
			"the volumes of a and c are from different clusters: compare pgquorum status there"},
		{"both come back, and do not serve", slices.Concat(up("c", 3, alone), gone("a"), gone("b"), up("a", 1, notServing(4)), up("b", 2, notServing(4))), "",
			"the volumes of a and b and c are from different clusters: compare pgquorum status there"},
		{"all nodes are new", slices.Concat(lost, up("a", 3, clusterUpdate("new", view.Service{Epoch: 1, Writes: true})), up("b", 4, clusterUpdate("new", view.Service{Epoch: 1}))), "a", ""},
	} {
		m := NewMachine()
		for _, n := range []cluster.NodeName{"a", "b", "c"} {
			m.Step(NodeKnown{Node: n})
		}
		for _, e := range c.events {
			m.Step(e)
		}
		if to, _ := m.primary(); to.Node != c.want || m.clusterMismatch() != c.mixed {
			t.Errorf("%s: to %q, %q", c.name, to.Node, m.clusterMismatch())
		}
	}
}

// TestChoiceEndsSessions: sessions end if their cluster turns out to be the wrong one.
func TestChoiceEndsSessions(t *testing.T) {
	m := NewMachine()
	expectActions(t, m, "the foreign node is alone", []Event{
		LinkUp{Node: "c", Link: 3}, update("c", 3, clusterUpdate("alone", view.Service{Epoch: 9, Writes: true}), 0), ClientArrived{Client: 1}, Connected{Client: 1, Try: 1},
		update("c", 3, clusterUpdate("alone", view.Service{Epoch: 9, Writes: true}), 1),
	}, "dial 1 c", "ask 3", "speak 1")
	expectActions(t, m, "two others come", []Event{LinkUp{Node: "a", Link: 1}, LinkUp{Node: "b", Link: 2}, update("b", 2, notServing(4), 0), update("a", 1, notServing(4), 0)})
	expectActions(t, m, "and one of them serves", []Event{update("a", 1, primary(4), 0)}, "end 1")
}

// TestReadersAfterDemotion: the nodes change over one by one, so the gateway still knows the last epoch.
func TestReadersAfterDemotion(t *testing.T) {
	m, follows := NewMachine(), clusterUpdate(primary(4).Cluster, view.Service{Reads: true})
	for _, e := range []Event{
		LinkUp{Node: "a", Link: 1}, update("a", 1, primary(4), 0), LinkUp{Node: "b", Link: 2}, update("b", 2, standby(4), 0),
		LinkDown{Node: "a", Link: 1}, LinkUp{Node: "a", Link: 3}, update("a", 3, follows, 0), LinkDown{Node: "b", Link: 2},
	} {
		m.Step(e)
	}
	if to, _ := m.standby(nil); to.Node != "a" {
		t.Errorf("readers go to %q", to.Node)
	}
}
