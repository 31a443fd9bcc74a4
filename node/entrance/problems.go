// SPDX-License-Identifier: Apache-2.0

package entrance

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/printable"
)

// Clients reach the primary through gateways, so a cluster whose nodes are all healthy may still serve nobody. This
// file finds such problems in the Roster, the gateways that a node has known. A gateway is linked while it has a
// connection to this node, and gone otherwise. A linked one may still fail: by its own report, on its path to Postgres,
// or at its port for clients.

// patience is how long clients may fail before that is a problem. Restarts and failovers take less.
const patience = 30 * time.Second

const goneRemedy = "Start its container or, if it runs, read its log and check the network"

// Situation is what a node knows apart from its Roster.
type Situation struct {
	Now          time.Time
	ServingSince time.Time // zero: this node is not the serving primary
	// Expected means that the project's files have a gateway on each node's machine, for the applications there.
	Expected bool
	// WithoutOwnSince is since when the gateway that is expected on this node's machine has been missing. Zero: it is not.
	WithoutOwnSince time.Time
	// Absent are the members without a link.
	Absent []cluster.NodeName
	// Machines are the other members by their IP addresses. A gateway that links from such an address is on that machine.
	Machines map[string]cluster.Member
}

func (s Situation) hasLasted(since time.Time) bool {
	return !since.IsZero() && s.Now.Sub(since) >= patience
}

// isReportedElsewhere reports whether another message covers a gateway that is gone: that about the node which has gone with
// it, or that of the node which expects it.
func (s Situation) isReportedElsewhere(e Entry) bool {
	if slices.Contains(s.Absent, cluster.NodeName(e.Name)) { // a node's own gateway has its name
		return true
	}
	neighbor, hasNeighbor := s.Machines[e.Address]
	if !hasNeighbor {
		return false
	}
	return slices.Contains(s.Absent, neighbor.Name) || (s.Expected && !neighbor.Witness)
}

// Problems returns what keeps clients from the primary. Only that node can tell, because a gateway works without its links to
// the others. A standby only reports that its own machine lacks the gateway that is expected there.
func (r *Roster) Problems(s Situation) (l cluster.Problems) {
	var linked, gone []Entry
	mayReturn := false
	for _, e := range r.Entries {
		switch {
		case !e.isGone():
			linked = append(linked, e)
		case s.hasLasted(e.Gone):
			gone = append(gone, e)
		default:
			mayReturn = true
		}
	}
	isPrimary := s.hasLasted(s.ServingSince) // until then, gateways may still describe the outage before
	if len(linked) == 0 {
		if isPrimary && !mayReturn {
			return problemsWithoutGateways(s, gone)
		}
		// A restart takes less than patience, and must raise no alarm. But the cluster is not healthy meanwhile.
		if !s.ServingSince.IsZero() && len(r.Entries) > 0 {
			l.Add(cluster.ProblemGatewayAway, cluster.SeverityWarning, "no gateway is linked to let clients in", "Unless one is restarting, start its container")
		}
		return l
	}

	if isPrimary {
		for _, e := range linked {
			l = append(l, e.problems(s)...)
		}
	}
	gone = slices.DeleteFunc(gone, s.isReportedElsewhere)
	switch {
	case s.hasLasted(s.WithoutOwnSince):
		l.Add(cluster.ProblemGatewayGone, cluster.SeverityError, "its machine has no gateway for the applications there", goneRemedy)
	case isPrimary && len(gone) > 0:
		l.Add(cluster.ProblemGatewayGone, cluster.SeverityWarning, describeGone(gone), goneRemedy+". If you have removed it, this ends within an hour")
	}
	return l
}

func problemsWithoutGateways(s Situation, gone []Entry) (l cluster.Problems) {
	switch {
	case len(gone) > 0:
		l.Add(cluster.ProblemGatewayGone, cluster.SeverityCritical, "no gateway is left to let clients in: "+describeGone(gone), goneRemedy)
	case s.Expected:
		l.Add(cluster.ProblemGatewayGone, cluster.SeverityCritical, "no gateway is there to let clients in", goneRemedy)
	}
	return l
}

// own returns the gateways, linked or gone, that are not on another member's machine.
func (r *Roster) own(machines map[string]cluster.Member) []Entry {
	return slices.DeleteFunc(slices.Clone(r.Entries), func(e Entry) bool {
		_, isElsewhere := machines[e.Address]
		return isElsewhere
	})
}

func describeGone(gone []Entry) string {
	var names []string
	for _, e := range gone {
		names = append(names, printable.Text(e.Name))
	}
	if len(names) > 1 {
		return "the gateways " + strings.Join(names, ", ") + " are gone"
	}
	return "the gateway " + names[0] + " is gone"
}

// problems returns at most one problem of a linked gateway.
func (e Entry) problems(s Situation) cluster.Problems {
	summary := "new clients of the gateway " + printable.Text(e.Name) + " cannot connect"
	pathFails := e.path.Failure != "" && time.Duration(e.path.FailingMS)*time.Millisecond >= patience
	portFails := e.Reached && e.portError != "" && s.hasLasted(e.portFailed)
	switch {
	case pathFails:
		return cluster.Problems{{
			Code: cluster.ProblemClientsRefused, Severity: cluster.SeverityCritical, Summary: summary, Detail: printable.Text(e.path.Failure),
			Remedy: "Read its log, and check with `pgquorum doctor` that PostgreSQL's port is open", Command: "pgquorum doctor",
		}}
	case portFails:
		return cluster.Problems{{
			Code: cluster.ProblemClientsRefused, Severity: cluster.SeverityCritical, Summary: summary, Detail: e.portError,
			Remedy: fmt.Sprintf("Open its port %d in the firewall of its machine", e.path.Port),
		}}
	}
	return nil
}
