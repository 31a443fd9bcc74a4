// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
)

// Reads planned changes from the nodes' reports, and decides which standbys get "readers", the clients of the read
// port, and which must lose them. A "kept" reader is one whose session the gateway can move to another server. An epoch
// is the term of one primary: only a report from the latest one is about the present primary.

// maxUnattachedLag is how old a standby's data may be for new readers while no primary serves: an election's length.
const maxUnattachedLag = 10 // seconds

// nextPrimary returns the target of an announced switchover, or "".
func (t *routingTable) nextPrimary() cluster.NodeName {
	for _, e := range t.nodes {
		// chosen is the cluster that clients are routed to, since a node may have a volume of another one.
		if s := &e.service; s.Next != "" && s.Cluster == t.chosen && s.Epoch == t.latestEpoch[t.chosen] {
			return s.Next
		}
	}
	return ""
}

// drain returns how long the switchover in progress waits for open transactions, or zero.
func (t *routingTable) drain() (longest time.Duration) {
	for _, e := range t.nodes {
		longest = max(longest, time.Duration(e.service.DrainMS)*time.Millisecond)
	}
	return longest
}

// drainedTo returns the step that every gateway has reached in the primary's drain, if its node tells.
func (t *routingTable) drainedTo() (step drainStep, told bool) {
	if e := t.nodes[t.drainingNode()]; e != nil {
		return e.gateways.Step, e.service.Run != 0
	}
	return stepWorking, false
}

// moversElsewhere returns how many sessions of other gateways have yet to be resumed before the primary's clients go on.
func (t *routingTable) moversElsewhere() int {
	if to, serves := t.primary(); serves {
		return t.nodes[to.Node].gateways.Movers
	}
	return 0
}

// keepsReaders reports whether every linked node allows kept sessions on the read port. ownCertificate means
// that the gateway has one of the user's.
func (t *routingTable) keepsReaders(ownCertificate bool) (yes bool) {
	for _, e := range t.nodes {
		if allows := e.keepsReaders || (ownCertificate && e.readerLogins); e.reported && !allows {
			return false
		}
		yes = yes || e.reported
	}
	return yes
}

// lagsBeyond reports whether a standby's data may be older than limit. Standby clusters do not tell.
//
// LagS is the age of the data in seconds, and negative if the standby does not know it.
func (t *routingTable) lagsBeyond(to Target, limit time.Duration) bool {
	e := t.nodes[to.Node]
	return to.reads && e != nil && (e.service.Standby.LagS < 0 || time.Duration(e.service.Standby.LagS)*time.Second > limit)
}

func (t *routingTable) isStale(to Target) bool { return t.maxLag > 0 && t.lagsBeyond(to, t.maxLag) }

// takesReaders reports whether an open standby gets further readers.
func (t *routingTable) takesReaders(to Target) bool {
	if t.isStale(to) || t.nextPrimary() == to.Node {
		return false
	}
	// Reads means that the standby streams, and that its indexes are in order.
	if s := &t.nodes[to.Node].service; s.Reads && (s.Epoch == t.latestEpoch[to.cluster] || s.Epoch == 0) { // a demoted cluster has no epochs
		return true
	}
	// It does not stream from the present primary. That will do only while there is none, and its data is recent.
	_, serves := t.primary()
	// to.run identifies the start of its Postgres, and is zero if the node does not report on its standby.
	return !serves && to.run != 0 && !t.lagsBeyond(to, maxUnattachedLag*time.Second)
}

// departure is how urgently a reader is to leave its server (PROTOCOL 16.29).
type departure uint8

const (
	stay        departure = iota
	mayReturn             // from the primary to a standby
	shouldLeave           // its standby is about to stop, or to be promoted
	mustLeave             // even if the session cannot be resumed
)

// departureFrom judges the server of a reader. One on the primary may return once a standby has under a second of lag.
func (t *routingTable) departureFrom(at Target) departure {
	switch e := t.nodes[at.Node]; {
	case !at.reads:
		if slices.ContainsFunc(t.servers(true), func(to Target) bool { return !t.lagsBeyond(to, 0) }) {
			return mayReturn
		}
	case e == nil || t.isStale(at) || e.service.Standby.State == view.StandbyClosed:
		return mustLeave
	case e.service.Standby.State == view.StandbyLeaving || t.nextPrimary() == at.Node:
		return shouldLeave
	}
	return stay
}
