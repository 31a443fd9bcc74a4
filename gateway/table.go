// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"maps"
	"slices"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
)

// Door is one of a gateway's ports, in their order.
type Door int

// The doors.
const (
	ToPrimary   Door = iota // and to the next one, where the nodes let sessions be kept
	ToStandby               // for reading; to the primary if no standby streams
	Passthrough             // to the primary, and no byte is looked into
	doors                   // how many there are
)

// Target is a server for a client. The link belongs to it: what was said over an earlier one counts no more.
type Target struct {
	Node cluster.NodeName
	Link uint64
	Host string
	Port int

	cluster  string
	epoch    cluster.Epoch
	reads    bool          // it is a standby
	keptFrom cluster.Epoch // no acknowledged commit was lost since then
}

// table is what the nodes have said, each about itself.
type table struct {
	nodes  map[cluster.NodeName]*entry // those to which there is a link
	newest map[string]cluster.Epoch    // that any of them has told, for each cluster: a node may have a volume from elsewhere

	choice
}

type entry struct {
	link     uint64 // each link has a number of its own
	host     string // the address at which the link stands
	says     view.Service
	asked    uint64 // the number of the last question
	answered uint64 // the last question that the node had received before it said this
	shut     string // why it shuts this gateway out
	spoke    bool   // it has said all this
	logins   bool   // it says how users log in
}

func newTable() table {
	return table{nodes: map[cluster.NodeName]*entry{}, newest: map[string]cluster.Epoch{}, choice: choice{known: map[cluster.NodeName]bool{}}}
}

// linked takes note of a new link, over which nothing was said yet.
func (t *table) linked(node cluster.NodeName, link uint64, host string) {
	t.nodes[node] = &entry{link: link, host: host}
}

// lost takes note of the end of a link. If it was the last one, the table forgets the newest epoch too: the next nodes that it
// finds may be those of a new cluster, which counts from 1.
func (t *table) lost(node cluster.NodeName, link uint64) {
	if e := t.nodes[node]; e != nil && e.link == link {
		delete(t.nodes, node)
		if _, known := t.known[node]; known {
			t.known[node] = true // it may come back
		}
	}
	if len(t.nodes) == 0 {
		clear(t.newest)
	}
	t.choose()
}

// heard takes what a node says, and reports whether that is news.
func (t *table) heard(node cluster.NodeName, link uint64, n News) bool {
	e := t.nodes[node]
	if e == nil || e.link != link || e.spoke && e.says == n.Service && e.answered == n.Answer && e.shut == n.Shut && e.logins == n.Logins {
		return false
	}
	e.says, e.answered, e.shut, e.spoke, e.logins = n.Service, n.Answer, n.Shut, true, n.Logins
	t.newest[n.Cluster] = max(t.newest[n.Cluster], n.Epoch)
	t.choose()
	return true
}

// servers are those that a newcomer may use now.
func (t *table) servers(reads bool) []Target {
	var found []Target
	for _, node := range slices.Sorted(maps.Keys(t.nodes)) {
		e := t.nodes[node]
		to := Target{Node: node, Link: e.link, Host: e.host, Port: e.says.Port, cluster: e.says.Cluster, epoch: e.says.Epoch, reads: reads, keptFrom: e.says.KeptFrom}
		if t.open(to) {
			found = append(found, to)
		}
	}
	return found
}

// primary is the server for those who write.
func (t *table) primary() (Target, bool) {
	if found := t.servers(false); len(found) == 1 {
		return found[0], true
	}
	return Target{}, false
}

// standby is the server for those who only read: the standby with the smallest load, or else the primary.
func (t *table) standby(load map[cluster.NodeName]int) (Target, bool) {
	if found := t.servers(true); len(found) > 0 {
		return slices.MinFunc(found, func(a, b Target) int { return load[a.Node] - load[b.Node] }), true
	}
	return t.primary()
}

// open reports whether a newcomer may still go to a server.
func (t *table) open(to Target) bool {
	e := t.nodes[to.Node]
	return e != nil && e.link == to.Link && to.cluster == t.ours && !t.outdone && e.shut == "" && t.goesOn(to)
}

// goesOn reports whether a server still does what it did for those who are there. Links may come and go meanwhile.
func (t *table) goesOn(to Target) bool {
	e := t.nodes[to.Node]
	if e == nil || e.says.Cluster != to.cluster || e.says.Epoch != to.epoch || to.epoch != t.newest[to.cluster] {
		return false
	}
	if to.reads {
		return e.says.Reads
	}
	return e.says.Writes
}

// over reports whether a session has to end. One with a primary ends with its epoch, and not with its link: as long as nobody else may
// write, a silent primary may come back. One with a standby ends with the link, because no epoch tells that a standby is frozen.
func (t *table) over(to Target) bool {
	if to.cluster != t.ours {
		return true
	}
	if !to.reads {
		return t.newest[to.cluster] > to.epoch
	}
	e := t.nodes[to.Node]
	return e == nil || e.link != to.Link
}

// shut says which node shuts this gateway out, and why; empty: none does.
func (t *table) shut() string {
	for _, node := range slices.Sorted(maps.Keys(t.nodes)) {
		if why := t.nodes[node].shut; why != "" {
			return string(node) + " shuts this gateway out: " + why
		}
	}
	return ""
}

// holds reports whether a primary waits for the end of open transactions.
func (t *table) holds() bool {
	for _, e := range t.nodes {
		if e.says.Holds {
			return true
		}
	}
	return false
}

// keeps reports whether sessions may be kept: every node that is linked has to agree. known is false until one has said it.
func (t *table) keeps() (yes, known bool) {
	yes = true
	for _, e := range t.nodes {
		known, yes = known || e.spoke, yes && (e.logins || !e.spoke)
	}
	return yes && known, known
}

// Serves reports whether a server may be sent something. In a planned change it goes on with transactions that are open.
func (t *table) Serves(to Target, inTransaction bool) bool {
	e := t.nodes[to.Node]
	return t.goesOn(to) || inTransaction && e != nil && e.says.Holds && e.says.Epoch == to.epoch
}

// ask returns the number of a new question to a node.
func (t *table) ask(to Target) uint64 {
	e := t.nodes[to.Node]
	e.asked++
	return e.asked
}
