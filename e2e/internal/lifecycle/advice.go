// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package lifecycle

import (
	"cmp"
	"context"
	"fmt"
	"slices"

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
