// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"errors"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/gateway/addressbook"
)

// Finds the nodes, whose addresses may change. The gateway tries a node's configured address, then the one at which it
// last reached it, then those that other nodes report.
//
// A name alone does not identify a member: a machine that was replaced may be switched on again. So each node reports
// the "incarnation" of its volume, a random ID, and those that the cluster has removed. A link to one of these is
// ended.

// avoidReplacedFor is how long the address of a replaced volume is passed over. It may get an empty volume, and join again.
const avoidReplacedFor = 5 * time.Second

// maxRemoved is how many of the last removed volumes a node reports. They must fit into one line.
const maxRemoved = 100

var errReplaced = errors.New("the volume at this address was removed from the cluster: stop that container")

// volumes tells a machine that was replaced, and is switched on again, from its successor of the same name.
type volumes struct {
	Own     cluster.Incarnation   `json:"own"`
	Removed []cluster.Incarnation `json:"removed,omitempty"`
}

// directory is where a gateway looks for nodes (PROTOCOL 16.2.a).
type directory struct {
	book addressbook.Book

	mu      sync.Mutex
	reports map[cluster.NodeName]nodeReport
	avoided map[string]time.Time // addresses, and until when
}

// nodeReport is what a node last said about the members.
type nodeReport struct {
	cluster string // empty without a link
	nodes   []Node
	volumes volumes
}

func newDirectory(opt Options) *directory {
	d := &directory{reports: map[cluster.NodeName]nodeReport{}, avoided: map[string]time.Time{}}
	if opt.AddressFile != "" {
		var hosts []string
		for _, n := range opt.Nodes {
			host, _, _ := net.SplitHostPort(n.Address)
			hosts = append(hosts, host)
		}
		d.book.Open(opt.AddressFile, hosts, opt.Log)
	}
	return d
}

// remembered returns the nodes that were linked before the last restart.
func (d *directory) remembered() (nodes []Node) {
	for name, address := range d.book.All() {
		nodes = append(nodes, Node{name, address})
	}
	return nodes
}

// addresses returns where a node may be, in order of preference.
func (d *directory) addresses(n Node) []string {
	all := []string{n.Address}
	if last := d.book.All()[n.Name]; last != "" {
		all = append(all, last)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, r := range d.reports {
		for _, reported := range r.nodes {
			if reported.Name == n.Name {
				all = append(all, reported.Address)
			}
		}
	}
	return all
}

// observe takes an update from a node at the address of its link. It returns errReplaced if the link has to end.
func (d *directory) observe(from Node, m *NodeUpdate) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	r := d.reports[from.Name]
	r.cluster = m.Cluster
	if len(m.Nodes) > 0 {
		r.nodes, r.volumes = m.Nodes, m.Volumes
	}
	d.reports[from.Name] = r
	for _, other := range d.reports { // a node that was recovered alone has removed all others, but from a cluster of its own
		if other.cluster != "" && (other.cluster == r.cluster || r.cluster == "") && slices.Contains(other.volumes.Removed, r.volumes.Own) {
			d.avoided[from.Address] = time.Now().Add(avoidReplacedFor)
			return errReplaced
		}
	}
	if len(m.Nodes) > 0 {
		d.book.Set(from.Name, from.Address)
	}
	return nil
}

func (d *directory) avoids(address string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	maps.DeleteFunc(d.avoided, func(_ string, until time.Time) bool { return time.Now().After(until) })
	_, avoided := d.avoided[address]
	return avoided
}

// unlinked voids a node's report, except for the addresses in it.
func (d *directory) unlinked(name cluster.NodeName) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.reports[name] = nodeReport{nodes: d.reports[name].nodes}
}

func (d *directory) forget(name cluster.NodeName) {
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.reports, name)
	d.book.Set(name, "")
}
