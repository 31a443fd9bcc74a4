// SPDX-License-Identifier: Apache-2.0

package verdict

import (
	"cmp"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/cluster"
)

// One mistake, such as a bad setting, often shows as several problems: Postgres exits on every node, and on each the
// task that was to start it fails too. This file merges them, so that an operator reads the cause once.

// Cause is a problem, with all nodes that have it.
type Cause struct {
	Problem cluster.Problem // without a Node
	Nodes   []string
}

// Label names the nodes.
func (c Cause) Label() string { return strings.Join(c.Nodes, ", ") + ": " }

// Causes lists the problems of the nodes, each once. A task that failed because Postgres exited counts as that exit.
func Causes(problems cluster.Problems) (all []Cause) {
	problems = explainRefusals(problems)
	exits := problems.With(cluster.ProblemPostgresExited)
	for _, p := range problems {
		node := string(p.Node)
		if node == "" {
			continue
		}
		p = causeOf(p, exits)
		p.Node = ""
		i := slices.IndexFunc(all, func(c Cause) bool { return c.Problem == p })
		if i < 0 {
			i, all = len(all), append(all, Cause{Problem: p})
		}
		if !slices.Contains(all[i].Nodes, node) {
			all[i].Nodes = append(all[i].Nodes, node)
		}
	}
	return all
}

// explainRefusals merges a primary's closed port into its report that new clients cannot connect. That report is the more
// serious one and quotes the clients' error, but only the other knows the remedy.
func explainRefusals(problems cluster.Problems) (merged cluster.Problems) {
	const portClosed = "port_closed"
	for _, p := range problems {
		onNode := problems.On(p.Node)
		closed, refused := onNode.With(portClosed), onNode.With(cluster.ProblemClientsRefused)
		if p.Code == portClosed && len(refused) > 0 {
			continue
		}
		if p.Code == cluster.ProblemClientsRefused && len(closed) > 0 {
			p.Remedy, p.Command = closed[0].Remedy, closed[0].Command
		}
		merged = append(merged, p)
	}
	return merged
}

// causeOf returns the exit with which the error of a failed task ends, or else p.
func causeOf(p cluster.Problem, exits cluster.Problems) cluster.Problem {
	for _, exit := range exits {
		if p.Code == cluster.ProblemTaskFailed && p.Detail == exit.Detail && strings.HasSuffix(p.Summary, exit.Summary) {
			return exit
		}
	}
	return p
}

// stopsEveryCandidate reports whether c keeps Postgres from running on every node that could become the primary.
func (c Cause) stopsEveryCandidate(d status.Doc) bool {
	if c.Problem.Code != cluster.ProblemPostgresExited && c.Problem.Code != cluster.ProblemTaskFailed {
		return false
	}
	return !slices.ContainsFunc(nodes(d), func(m status.Member) bool {
		candidate := m.Role == status.RolePrimary || m.Role == status.RoleStandby
		return candidate && !slices.Contains(c.Nodes, m.Name)
	})
}

// asOutage words c as the reason why there is no primary.
func (c Cause) asOutage() Finding {
	p := c.Problem
	p.Code, p.Severity = cluster.ProblemNoPrimary, cluster.SeverityCritical
	p.Summary = "there is no primary, because Postgres fails on " + c.Label() + p.Summary
	p.Remedy = cmp.Or(p.Remedy, "Remove the cause: every node tries again by itself")
	return newFinding(p)
}
