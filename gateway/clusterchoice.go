// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"maps"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/cluster"
)

// A node may be started with the wrong volume, and then be the primary of another cluster. The gateway must not send
// clients there. So it chooses one cluster by the nodes' reports, and changes its choice only if all of this holds:
//
//   - The cluster has more nodes than those that belong to another or have yet to answer.
//   - It has over half of all nodes, or it descends from every other known cluster: it was recovered from them.
//   - It has a serving primary, unless this is the first choice.

// clusterChoice is the cluster that clients are routed to. Nodes disagree only if one has a volume of another cluster,
// or was recovered alone.
type clusterChoice struct {
	known       map[cluster.NodeName]bool // every node that is dialled; false: it has not reported its cluster for long
	chosen      string                    // empty: not known yet
	outnumbered bool                      // another cluster has more nodes: new clients wait
	onlyForeign bool                      // only nodes of another cluster remain, which does not descend from ours
}

// chooseCluster selects the cluster that most nodes belong to (PROTOCOL 16.15). t.nodes has the last report of each
// linked node, and t.latestEpoch the highest epoch, or term of a primary, seen in each cluster.
func (t *routingTable) chooseCluster() {
	size := map[string]int{}
	for _, e := range t.nodes {
		if e.service.Cluster != "" {
			size[e.service.Cluster]++
		}
	}
	most := t.chosen
	for c, n := range size {
		if n > size[most] {
			most = c
		}
	}
	rest := 0 // nodes that belong, or may belong, to another cluster
	for node, awaited := range t.known {
		if e := t.nodes[node]; awaited && (e == nil || e.service.Cluster == "") {
			rest++
		}
	}
	serves, former := false, "" // former lists the clusters from which most was recovered
	for _, e := range t.nodes {
		switch {
		case e.service.Cluster == most:
			serves = serves || (e.service.Writes && e.service.Epoch == t.latestEpoch[most])
			former = e.service.Former
		case e.service.Cluster != "":
			rest++
		}
	}
	descends := strings.Contains(former, t.chosen) // it descends from every cluster seen so far
	for c := range t.latestEpoch {
		descends = descends && (c == most || strings.Contains(former, c))
	}
	descends = descends || 2*size[most] > len(t.known)
	wins := most != t.chosen && size[most] > rest
	if wins && descends && (t.chosen == "" || serves) {
		t.chosen = most
	}
	t.outnumbered, t.onlyForeign = most != t.chosen, wins && !descends
}

// clusterMismatch describes which nodes belong to different clusters and how to fix it. It returns "" if all agree.
func (t *routingTable) clusterMismatch() string {
	var here, others []string
	clusters := map[string]bool{}
	for _, node := range slices.Sorted(maps.Keys(t.nodes)) {
		c := t.nodes[node].service.Cluster
		switch c {
		case "":
			continue
		case t.chosen:
			here = append(here, string(node))
		default:
			others = append(others, string(node))
		}
		clusters[c] = true
	}
	foreign := strings.Join(others, " and ")
	switch {
	case t.onlyForeign:
		return "not routing to " + foreign + ", whose volume is from another cluster than before: " +
			"restart this gateway if the previous cluster is gone for good"
	case len(clusters) < 2:
		return ""
	case 2*len(here) > len(t.known):
		return "not routing to " + foreign + ", whose volume is from another cluster than " + strings.Join(here, " and ") +
			": restart " + foreign + " with its own volume, or move that one aside"
	}
	return "the volumes of " + strings.Join(slices.Sorted(slices.Values(append(here, others...))), " and ") + " are from different clusters: compare pgquorum status there"
}
