// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"path/filepath"
	"slices"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
)

// TestRememberedNodes: after a restart, a gateway finds a cluster of which no configured address is left.
func TestRememberedNodes(t *testing.T) {
	l, opt := labNodes(t, testTimeout)
	b, closed := opt.Nodes[1], listen(t)
	_ = closed.Close()
	opt.AddressFile, opt.Nodes = filepath.Join(t.TempDir(), "addresses.json"), []Node{{"a", closed.Addr().String()}}
	before := newDirectory(opt)
	if err := before.observe(b, &NodeUpdate{Nodes: []Node{b}}); err != nil {
		t.Fatal(err)
	}
	before.book.Flush()
	l.b.setService(view.Service{Epoch: 1, Writes: true})
	l.run(opt)
	l.waitPrimary("b")
}

// TestReplacedMachineReturns: the old volume answers at the configured address, while its successor is the primary.
func TestReplacedMachineReturns(t *testing.T) {
	l, opt := labNodes(t, testTimeout)
	successor, at := startNode(t, "b", []byte("a key that is stretched elsewhere"))
	l.a.server.Volumes = func() (cluster.Incarnation, []cluster.Incarnation) { return 1, []cluster.Incarnation{2} }
	l.b.server.Volumes = func() (cluster.Incarnation, []cluster.Incarnation) { return 2, nil }
	l.a.nodes.Store(new(append(slices.Clone(opt.Nodes), at)))
	l.b.nodes.Store(&opt.Nodes)
	l.a.setService(view.Service{Cluster: "one", Epoch: 2})
	l.b.setService(view.Service{Cluster: "one", Epoch: 1})
	successor.setService(view.Service{Cluster: "one", Epoch: 2, Writes: true})
	l.run(opt)
	l.waitPrimary("b")
}

func TestRecoveredNodeReplacesNobody(t *testing.T) {
	d, nodes := newDirectory(Options{}), []Node{{"a", "10.0.0.1:7432"}, {"b", "10.0.0.2:7432"}}
	for i, m := range []NodeUpdate{
		{Cluster: "recovered", Nodes: nodes, Volumes: volumes{1, []cluster.Incarnation{2}}},
		{Cluster: "original", Nodes: nodes, Volumes: volumes{Own: 2}},
	} {
		if err := d.observe(nodes[i], &m); err != nil {
			t.Error(err)
		}
	}
}
