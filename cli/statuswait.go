// SPDX-License-Identifier: Apache-2.0

package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/api/verdict"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/command"
	"github.com/pgquorum/pgquorum/internal/poll"
)

// `pgquorum status --wait` lets a script wait until there is a primary, or until the cluster is redundant: it can lose
// any one node, so the next may be stopped. Each condition is a function that returns the obstacle, or "" once there is
// none.
//
// In the status, Forming is what a bootstrap waits for, Lacking the nodes that are missing for a quorum, and WayOut
// what an operator has to do. PhaseFollowing is a standby cluster, which copies another site. A cluster of one node,
// which is never redundant, counts as soon as it serves.

// awaitStatus prints the first status that meets the condition, or the last one before the timeout. A node that does not
// answer is waited for too, because scripts call this just after they have started its container.
func (c Call) awaitStatus(ctx context.Context, a command.Args) int {
	goal, obstacle := "redundancy", c.obstacleToRedundancy
	if a.Text(command.Condition) == command.UntilPrimary {
		goal, obstacle = "a primary", obstacleToPrimary
	}
	printer, limit := c.progressPrinter(), a.Duration(command.Timeout)
	var steps startSteps
	for end, pace := time.Now().Add(limit), poll.Begin(firstPoll); ; {
		d, err := c.NodeStatus(ctx) // a starting node has yet to choose the place of its socket
		why := obstacle(d)
		switch {
		case errors.Is(err, errGateway), errors.Is(err, errPassedBy), err != nil && c.client().standalone:
			return c.fail(err)
		case err != nil:
			why = "this node does not answer yet"
		case d.Phase == status.PhasePlain:
			return c.printStatus(d, a, exitFailure)
		case d.Phase == status.PhaseRemoved:
			return c.fail(errors.New(d.Forming))
		case why == "":
			return c.printStatus(d, a, exitOK)
		}
		if time.Now().Before(end) && pace.Next(ctx) {
			printer.show("waiting: "+steps.describe(d, why, time.Now()), time.Now())
			continue
		}
		if err == nil {
			c.printStatus(d, a, exitFailure)
			cause, _, _ := strings.Cut(why, "\n") // the status has the rest, and deploy shows the last line
			err = errors.New(cause)
		}
		return c.fail(fmt.Errorf("gave up waiting for %s after %s (--timeout): %w", goal, limit, err))
	}
}

// obstacleToPrimary says why no node accepts writes, or returns "".
func obstacleToPrimary(d status.Doc) string {
	switch {
	case d.Primary != "":
		return ""
	case d.Phase == status.PhaseFollowing:
		return "a standby cluster has no primary until pgquorum promote"
	case d.Phase == status.PhaseWaiting: // for an operator, who may have several commands to choose from, each on its own line
		return d.Forming
	}
	lacking, _, _ := strings.Cut(d.Lacking, ". ") // every start passes through this, so leave out the advice for a disaster
	return strings.ReplaceAll(cmp.Or(d.Forming, d.WayOut, lacking, postgresFailure(d), switchoverPhase(d), "this node knows of no primary"), "\n", ": ")
}

// postgresFailure says where and why Postgres does not run, or returns "".
func postgresFailure(d status.Doc) string {
	causes := verdict.Causes(d.Problems.With(cluster.ProblemPostgresExited, cluster.ProblemTaskFailed))
	if len(causes) == 0 {
		return ""
	}
	return causes[0].Label() + causes[0].Problem.String()
}

// obstacleToRedundancy says why no node should be stopped yet, or returns "". The node that answers must be at work itself:
// the others may be redundant without a newcomer or a read replica.
func (c Call) obstacleToRedundancy(d status.Doc) string {
	if d.Phase == status.PhaseFollowing {
		return obstacleToFollowing(d)
	}
	if why := obstacleToPrimary(d); why != "" {
		return why
	}
	for _, m := range d.Members {
		needed := m.Name == d.Node || (!d.Redundant && (m.Role != status.RoleLearner || m.Joining))
		if needed && !slices.Contains([]string{status.StateServing, status.StateStreaming, status.StateVoting}, m.State) {
			return strings.TrimSuffix(m.Name+": "+stateWord(d, m)+": "+plainWords.Replace(cmp.Or(d.ProblemsOn(m.Name).Trouble().String(), m.TaskNote)), ": ")
		}
	}
	single := verdict.SingleNode(d)
	if single && len(c.peers()) > len(d.Members) {
		return "the other nodes of PGQUORUM_PEERS have not joined yet"
	}
	if d.Redundant || single {
		return ""
	}
	if p := d.Problems.Trouble(); p.Node != "" {
		return string(p.Node) + ": " + p.Summary
	}
	if i := slices.IndexFunc(d.Members, func(m status.Member) bool { return m.Joining }); i >= 0 {
		return d.Members[i].Name + ": does not vote yet"
	}
	return verdict.WhyNotRedundant(d)
}

// obstacleToFollowing names a node of a standby cluster that does not stream, or returns "".
func obstacleToFollowing(d status.Doc) string {
	for _, f := range d.Followers {
		if f.State != string(cluster.FollowStreaming) {
			return f.Name + ": " + cmp.Or(d.FollowFailure(f.Name).Trouble().String(), f.Task, f.State)
		}
	}
	return ""
}
