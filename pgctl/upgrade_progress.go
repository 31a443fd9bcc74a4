// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"context"

	"github.com/pgquorum/pgquorum/internal/progress"
)

type upgradeStepsKey struct{}

// WithUpgradeSteps returns a context with which DryRunUpgrade and ReceiveUpgrade report their progress.
func WithUpgradeSteps(ctx context.Context, steps progress.Steps) context.Context {
	return context.WithValue(ctx, upgradeStepsKey{}, steps)
}

func upgradeSteps(ctx context.Context) progress.Steps {
	steps, _ := ctx.Value(upgradeStepsKey{}).(progress.Steps)
	return steps
}
