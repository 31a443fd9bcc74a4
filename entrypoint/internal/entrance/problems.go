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

// patience is how long clients may fail before that is a problem. Restarts and failovers take less.
const patience = 30 * time.Second

// Situation is what the primary knows apart from its Roster.
type Situation struct {
	Now          time.Time
	ServingSince time.Time // zero: this node is not the serving primary
	// Expected means that the project's files have a gateway, and that the application has no other way in.
	Expected bool
	// Absent are the members without a link. Their own gateways have their names, and need no second message.
	Absent []cluster.NodeName
}

func (s Situation) hasLasted(since time.Time) bool { return s.Now.Sub(since) >= patience }

// Problems returns what keeps clients from the primary. Only that node can tell: a gateway works without its links to the others.
func (r *Roster) Problems(s Situation) (l cluster.Problems) {
	if s.ServingSince.IsZero() || !s.hasLasted(s.ServingSince) { // gateways may still describe the outage before
		return nil
	}
	var gone []string
	linked, mayReturn := 0, false
	for _, e := range r.Entries {
		switch {
		case !e.isGone():
			linked++
			l = append(l, e.problems(s)...)
		case !s.hasLasted(e.Gone):
			mayReturn = true
		case !slices.Contains(s.Absent, cluster.NodeName(e.Name)):
			gone = append(gone, printable.Text(e.Name))
		}
	}
	const remedy = "Start its container or, if it runs, read its log and check the network"
	switch {
	case linked == 0 && mayReturn:
	case linked == 0 && len(gone) > 0:
		l.Add("gateway_gone", cluster.SeverityCritical, "no gateway is left to let clients in: "+describeGone(gone), remedy)
	case linked == 0 && s.Expected:
		l.Add("gateway_gone", cluster.SeverityCritical, "no gateway is there to let clients in", remedy)
	case len(gone) > 0:
		l.Add("gateway_gone", cluster.SeverityWarning, describeGone(gone), remedy+". If you have removed it, this ends within an hour")
	}
	return l
}

func describeGone(names []string) string {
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
			Code: "clients_refused", Severity: cluster.SeverityCritical, Summary: summary, Detail: printable.Text(e.path.Failure),
			Remedy: "Read its log, and check with `pgquorum doctor` that PostgreSQL's port is open", Command: "pgquorum doctor",
		}}
	case portFails:
		return cluster.Problems{{
			Code: "clients_refused", Severity: cluster.SeverityCritical, Summary: summary, Detail: e.portError,
			Remedy: fmt.Sprintf("Open its port %d in the firewall of its machine", e.path.Port),
		}}
	}
	return nil
}
