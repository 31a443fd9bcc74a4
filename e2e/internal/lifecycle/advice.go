// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package lifecycle

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
)

// advised returns the problems that have a command, and the primary that reports them.
func (w *world) advised(ctx context.Context) (cluster.Problems, string, error) {
	d, err := w.primaryStatus(ctx)
	return slices.DeleteFunc(d.Problems, func(p cluster.Problem) bool { return p.Command == "" }), d.Primary, err
}

// FollowAdvice runs the commands that the status names. Unless code is empty, it waits for a problem of that kind, and follows
// only its advice.
func (w *world) FollowAdvice(ctx context.Context, code string) error {
	var problems cluster.Problems
	var primary string
	if err := w.Poll(ctx, "the status to give advice", func(ctx context.Context) (err error) {
		if problems, primary, err = w.advised(ctx); err != nil || code == "" {
			return err
		}
		problems = problems.With(cluster.ProblemCode(code))
		return harness.ErrorIf(len(problems) == 0, "it has none for "+code)
	}); err != nil {
		return err
	}
	for _, p := range problems {
		w.say(fmt.Sprintf("  %s: %s", p.Code, p.Command))
		_, refusal := w.Exec(ctx, primary, p.Command) // an earlier command may have ended this problem too
		if err := w.Poll(ctx, string(p.Code)+" to end", func(ctx context.Context) error {
			left, _, err := w.advised(ctx)
			stays := slices.ContainsFunc(left.On(p.Node).With(p.Code), func(q cluster.Problem) bool { return q.Command == p.Command })
			return cmp.Or(err, harness.ErrorIf(stays, "it stays after "+p.Command))
		}); err != nil {
			return FalseClaim{claimAdvice, cmp.Or(refusal, err)}
		}
		w.tried[claimAdvice]++
	}
	return nil
}

// awaitProblem fails a status that misses a mishap on a node.
func (w *world) awaitProblem(ctx context.Context, node string, code cluster.ProblemCode) error {
	return w.Poll(ctx, "the problem "+string(code), func(ctx context.Context) error {
		d, err := w.primaryStatus(ctx)
		return cmp.Or(err, harness.ErrorIf(len(d.Problems.On(cluster.NodeName(node)).With(code)) == 0, fmt.Sprint("there are ", d.Problems)))
	})
}

var (
	stopOthers   = regexp.MustCompile(`Stop all other nodes, and run on (\w+)`)
	confirmation = regexp.MustCompile(`(?:To do it|Otherwise): (pgquorum [\w -]+)`)
)

// regainPrimary waits for writes after the permanent loss of a node, and does what the status of the others says. It reports
// whether it had to accept the loss of commits.
func (w *world) regainPrimary(ctx context.Context) (confirmedLoss bool, err error) {
	advised := false
	err = w.Poll(ctx, "a primary, or advice that brings one", func(ctx context.Context) error {
		if d, err := w.primaryStatus(ctx); err == nil {
			return harness.ErrorIf(strings.Contains(d.Restore+d.Upgrade, "under way"), d.Restore+d.Upgrade)
		}
		waits := errors.New("there is no primary")
		for _, node := range w.Nodes() {
			d, _ := w.Doc(ctx, node) // a lost node has none
			for _, p := range d.Problems.With(cluster.ProblemNoPrimary) {
				if p.Command != "" {
					confirmed, err := w.runAndConfirm(ctx, node, p.Command) // it is refused until Raft has a leader again
					advised, confirmedLoss = true, confirmedLoss || confirmed
					return errors.Join(waits, err)
				}
				if survivor := stopOthers.FindStringSubmatch(p.String()); survivor != nil {
					return errors.Join(waits, w.wipeAllBut(ctx, survivor[1]))
				}
				waits = errors.New(p.String())
			}
		}
		return waits
	})
	if err != nil {
		return false, FalseClaim{claimAdvice, err}
	}
	if advised {
		w.tried[claimAdvice]++
	}
	return confirmedLoss, w.Acked(ctx, 1)
}

func (w *world) runAndConfirm(ctx context.Context, node, command string) (confirmed bool, err error) {
	res, err := w.pgquorum(ctx, node, strings.TrimPrefix(command, "pgquorum "))
	w.say(fmt.Sprintf("  %s on %s: %s", command, node, strings.TrimSpace(res.Stdout+res.Stderr)))
	next := confirmation.FindStringSubmatch(res.Stdout + res.Stderr)
	if err != nil || next == nil {
		return false, err
	}
	_, err = w.Exec(ctx, node, next[1])
	return true, err
}

func (w *world) wipeAllBut(ctx context.Context, survivor string) error {
	w.say("  stopping all nodes but " + survivor)
	return harness.InParallel(w.Standbys(survivor), func(node string) error {
		_, err := w.ContainerOf(node).Stop(ctx, 0)
		return cmp.Or(err, emptyDirectory(w.options.Volumes[node]))
	})
}
