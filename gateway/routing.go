// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"maps"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
)

// Says which servers clients may use, from what each node reports on its "link", the gateway's connection to it.
//
// Each change of primary increments the "epoch", already when the election opens. An old primary may not know yet that
// it is replaced, so a node counts as the primary only if no node has reported a later epoch. Before a switchover it
// "drains", and reports Holds instead of Writes: open transactions go on, and others wait. A standby is not bound to an
// epoch, but to its "run": one start of its Postgres. A "probe" is a sequence number that a node repeats to prove a
// report fresh.

// PortKind identifies one of the gateway's ports, in port order.
type PortKind int

// The gateway's ports.
const (
	ToPrimary   PortKind = iota // keeps sessions across failovers, if the nodes allow it
	ToStandby                   // for reads; falls back to the primary if no standby streams
	Passthrough                 // to the primary, without parsing the protocol
	numPorts
)

// Target is a server chosen for a client. It includes the link, because updates from an earlier link are void.
type Target struct {
	Node cluster.NodeName
	Link uint64
	Host string
	Port int

	tunnels *tunnelRoute // nil: connections go to Host and Port

	cluster  string
	epoch    cluster.Epoch
	reads    bool          // it is a standby
	run      int64         // of that standby's Postgres
	keptFrom cluster.Epoch // no acknowledged commit was lost since this epoch
}

// mayLackCommitsOf reports whether commits that an earlier server has acknowledged may be missing here.
func (to Target) mayLackCommitsOf(earlier Target) bool {
	return to.cluster != earlier.cluster || earlier.epoch < to.keptFrom
}

// routingTable holds what each node has last reported about itself.
type routingTable struct {
	nodes       map[cluster.NodeName]*nodeState // the linked nodes
	latestEpoch map[string]cluster.Epoch        // highest epoch seen per cluster: a node may have a foreign volume
	maxLag      time.Duration                   // see Options

	standingSpares bool

	clusterChoice
}

type nodeState struct {
	link                uint64 // unique per link
	host                string // the link's remote address
	service             view.Service
	probeSent           uint64 // the latest probe sent
	probeAnswered       uint64 // the latest probe that service answers
	blocked             string // why it blocks this gateway
	reported            bool   // an update has arrived on this link
	servesLogins        bool   // it serves login lookups
	moves, keepsReaders bool   // as in NodeUpdate
	readerLogins        bool   // likewise
	findsCommits        bool   // likewise

	tunnels  *tunnelRoute     // likewise
	gateways handoverProgress // likewise
}

func newRoutingTable() routingTable {
	return routingTable{nodes: map[cluster.NodeName]*nodeState{}, latestEpoch: map[string]cluster.Epoch{}, known: map[cluster.NodeName]bool{}}
}

// addLink records a new link.
func (t *routingTable) addLink(node cluster.NodeName, link uint64, host string) {
	t.nodes[node] = &nodeState{link: link, host: host}
}

// removeLink records the end of a link. With the last link it also forgets the epochs: the next nodes may be a new
// cluster, which counts from 1.
func (t *routingTable) removeLink(node cluster.NodeName, link uint64) {
	if e := t.nodes[node]; e != nil && e.link == link {
		delete(t.nodes, node)
		// known has the nodes that the gateway dials. The choice of a cluster reckons with those that are true there.
		if _, known := t.known[node]; known {
			t.known[node] = true // it may come back
		}
	}
	if len(t.nodes) == 0 {
		clear(t.latestEpoch)
	}
	t.chooseCluster()
}

// applyUpdate records a node's update, and reports whether anything changed.
func (t *routingTable) applyUpdate(node cluster.NodeName, link uint64, n NodeUpdate) bool {
	e := t.nodes[node]
	if e == nil || e.link != link || *e == e.after(n) {
		return false
	}
	*e = e.after(n)
	t.latestEpoch[n.Cluster] = max(t.latestEpoch[n.Cluster], n.Epoch)
	t.chooseCluster()
	return true
}

// after returns the state after an update.
func (e nodeState) after(n NodeUpdate) nodeState {
	e.service, e.probeAnswered, e.blocked, e.reported = n.Service, n.Answer, n.Shut, true
	e.servesLogins, e.moves, e.keepsReaders, e.findsCommits = n.Logins, n.Moves, n.KeepsReaders, n.FindsCommits
	e.readerLogins, e.tunnels, e.gateways = n.ReaderLogins, n.tunnels, n.Gateways
	// A node may report a port that Docker has published. Direct is its own address, with the real port of Postgres.
	if n.Direct.IsValid() && n.Direct.Addr().String() == e.host { // nothing translates addresses on the way to this node
		e.service.Port = int(n.Direct.Port())
	}
	return e
}

// onlyAnswers reports whether an update answers a probe, and says nothing else.
func (t *routingTable) onlyAnswers(u UpdateReceived) bool {
	e := t.nodes[u.Node]
	if e == nil || e.probeAnswered == u.News.Answer {
		return false
	}
	u.News.Answer = e.probeAnswered
	return *e == e.after(u.News)
}

// target returns the server of a linked node.
func (t *routingTable) target(node cluster.NodeName, reads bool) Target {
	e := t.nodes[node]
	return Target{
		Node: node, Link: e.link, Host: e.host, Port: e.service.Port, tunnels: e.tunnels,
		cluster: e.service.Cluster, epoch: e.service.Epoch, reads: reads, run: e.service.Standby.Run, keptFrom: e.service.KeptFrom,
	}
}

// servers returns the servers that a new client may use now.
func (t *routingTable) servers(reads bool) []Target {
	var found []Target
	for _, node := range slices.Sorted(maps.Keys(t.nodes)) {
		if to := t.target(node, reads); t.acceptsNewClients(to) {
			found = append(found, to)
		}
	}
	return found
}

// primary returns the server for writers.
func (t *routingTable) primary() (Target, bool) {
	if found := t.servers(false); len(found) == 1 {
		return found[0], true
	}
	return Target{}, false
}

// primaryService returns the last report of the server for writers, or zero if there is none.
func (t *routingTable) primaryService() view.Service {
	if to, serves := t.primary(); serves {
		return t.nodes[to.Node].service
	}
	return view.Service{}
}

// standby returns the server for readers: the least loaded standby, or else the primary.
func (t *routingTable) standby(load map[cluster.NodeName]int) (Target, bool) {
	if found := t.servers(true); len(found) > 0 {
		return slices.MinFunc(found, func(a, b Target) int { return load[a.Node] - load[b.Node] }), true
	}
	return t.primary()
}

// acceptsNewClients reports whether a new client may still be routed to a server.
//
// chosen is the cluster that clients are routed to, since a node may have a volume of another one. New clients wait
// while that is outnumbered: another cluster has more nodes.
func (t *routingTable) acceptsNewClients(to Target) bool {
	e := t.nodes[to.Node]
	return e != nil && e.link == to.Link && to.cluster == t.chosen && !t.outnumbered && e.blocked == "" && t.stillServes(to) && (!to.reads || t.takesReaders(to))
}

// stillServes reports whether a server still has the same role and epoch. The link may have been replaced.
func (t *routingTable) stillServes(to Target) bool {
	e := t.nodes[to.Node]
	if e == nil || e.service.Cluster != to.cluster {
		return false
	}
	if to.reads { // a standby outlasts its epoch
		return e.service.Standby.Run == to.run && (to.run == 0 || e.service.Standby.State == view.StandbyOpen)
	}
	return e.service.Writes && e.service.Epoch == to.epoch && to.epoch == t.latestEpoch[to.cluster]
}

// isObsolete reports whether connections to a server must end. For a primary that depends on the epoch, not the link:
// until another node may write, it may come back. For a standby it depends on the link, because no epoch reveals a
// frozen standby.
func (t *routingTable) isObsolete(to Target) bool {
	if to.cluster != t.chosen {
		return true
	}
	if !to.reads {
		return t.latestEpoch[to.cluster] > to.epoch
	}
	e := t.nodes[to.Node]
	return e == nil || e.link != to.Link
}

// blockedReason returns which node blocks this gateway and why, or "" if none does.
func (t *routingTable) blockedReason() string {
	for _, node := range slices.Sorted(maps.Keys(t.nodes)) {
		if why := t.nodes[node].blocked; why != "" {
			return string(node) + " blocks this gateway: " + why
		}
	}
	return ""
}

// primaryDraining reports whether a primary is waiting for open transactions to finish.
func (t *routingTable) primaryDraining() bool { return t.drainingNode() != "" }

func (t *routingTable) drainingNode() cluster.NodeName {
	for name, e := range t.nodes {
		if e.service.Holds && e.service.Epoch == t.latestEpoch[e.service.Cluster] {
			return name
		}
	}
	return ""
}

// degradeTime is the longest time that a linked node reports for a pair to go on with one node, or zero.
func (t *routingTable) degradeTime() time.Duration {
	var ms int64
	for _, e := range t.nodes {
		if e.service.Cluster == t.chosen {
			ms = max(ms, e.service.DegradeMS)
		}
	}
	return time.Duration(ms) * time.Millisecond
}

// keepsSessions reports whether every linked node allows kept sessions. known is false before the first
// update.
//
// A "kept" session is one that the gateway can resume on the next primary. For that, the nodes must serve login
// lookups, which give it a role's SCRAM verifier.
func (t *routingTable) keepsSessions() (yes, known bool) {
	yes = true
	for _, e := range t.nodes {
		known, yes = known || e.reported, yes && (e.servesLogins || !e.reported)
	}
	return yes && known, known
}

func (t *routingTable) findsCommits(to Target) bool {
	e := t.nodes[to.Node]
	return e != nil && e.findsCommits
}

// Serves reports whether messages may be sent to a server. During a switchover it still serves open transactions.
func (t *routingTable) Serves(to Target, inTransaction bool) bool {
	e := t.nodes[to.Node]
	return t.stillServes(to) || (inTransaction && e != nil && e.service.Holds && e.service.Epoch == to.epoch && !t.isObsolete(to))
}

// nextProbe returns the sequence number for a new probe.
func (t *routingTable) nextProbe(to Target) uint64 {
	e := t.nodes[to.Node]
	e.probeSent++
	return e.probeSent
}
