// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"cmp"
	"slices"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
)

// Decides on which standbys sessions have "spares": second logins that wait there idle, so that no login is needed
// after a promotion. The target of a switchover always gets them. "Standing" spares are optional, and wait all the time
// on the standbys that are likeliest to win an election. A spare is of use only while its standby has the same link to
// the gateway and the same run of Postgres. Each election increments the epoch, so a switchover spans exactly one
// increment.

// maxSpareServers is how many standbys have a gateway's spares.
const maxSpareServers = 2

// SetStandingSpares chooses whether there are spares outside a switchover too (PROTOCOL 16.33).
func (t *routingTable) SetStandingSpares(on bool) { t.standingSpares = on }

// successors returns the standbys that are worth spares: a switchover's target, then the likeliest winners of an election.
func (t *routingTable) successors() []cluster.NodeName {
	var found []cluster.NodeName
	next := t.nextPrimary()
	for name, e := range t.nodes {
		s := &e.service
		// chosen is the cluster that clients are routed to. Of standbys with equal WAL, the one of the lowest Rank wins
		// an election, and zero means that it may not win.
		mayWin := s.Cluster == t.chosen && s.Standby.Rank > 0 && s.Standby.State == view.StandbyOpen
		if t.standingSpares && mayWin && name != next {
			found = append(found, name)
		}
	}
	slices.SortFunc(found, func(a, b cluster.NodeName) int {
		return cmp.Or(cmp.Compare(t.nodes[a].service.Standby.Rank, t.nodes[b].service.Standby.Rank), cmp.Compare(a, b))
	})
	if next != "" {
		found = slices.Insert(found, 0, next)
	}
	return found[:min(len(found), maxSpareServers)]
}

// SpareServers returns the standbys at which sessions should log in now, ahead of a promotion.
func (t *routingTable) SpareServers() (all []Target) {
	for _, node := range t.successors() {
		if to, ok := t.takesSpares(node); ok {
			all = append(all, to)
		}
	}
	return all
}

// SpareServer returns the one of SpareServers that is the target of a switchover (PROTOCOL 16.28).
func (t *routingTable) SpareServer() (Target, bool) { return t.takesSpares(t.nextPrimary()) }

// takesSpares reports whether spares may be opened at a standby: a primary serves, and the standby is in its epoch,
// supports spares and admits this gateway.
func (t *routingTable) takesSpares(node cluster.NodeName) (Target, bool) {
	if _, serves := t.primary(); !serves || t.nodes[node] == nil {
		return Target{}, false
	}
	to, e := t.target(node, true), t.nodes[node]
	return to, e.moves && e.blocked == "" && to.epoch == t.latestEpoch[t.chosen] && !t.isObsolete(to) && t.stillServes(to)
}

// KeepsSpares reports whether spares at a server can still be of use. Standing ones outlast an election that their standby loses.
func (t *routingTable) KeepsSpares(at Target) bool {
	if !t.standingSpares {
		return t.switchesTo(at)
	}
	to, serves := t.primary()
	return t.stillRuns(at) && (!serves || to.Node == at.Node || slices.Contains(t.successors(), at.Node))
}

// switchesTo reports whether the switchover to a standby goes on, or has made it the primary.
func (t *routingTable) switchesTo(at Target) bool {
	if !t.stillRuns(at) || t.latestEpoch[at.cluster] > at.epoch+1 {
		return false
	}
	to, serves := t.primary()
	return !serves || to.Node == at.Node || (to.epoch == at.epoch && t.nextPrimary() == at.Node)
}

// stillRuns reports whether a standby has the same link and the same run of Postgres, promoted or not.
func (t *routingTable) stillRuns(at Target) bool {
	return !t.isObsolete(at) && t.nodes[at.Node] != nil && t.nodes[at.Node].service.Standby.Run == at.run
}

// readersAt counts the clients that were given a standby, and those of them that have logged in.
func (m *Machine) readersAt(node cluster.NodeName) (all, loggedIn int) {
	for id, c := range m.clients {
		if c.phase == phaseQueued || !c.to.reads || c.to.Node != node {
			continue
		}
		all++
		if !m.connecting[id] {
			loggedIn++
		}
	}
	return all, loggedIn
}
