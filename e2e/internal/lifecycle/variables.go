// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package lifecycle

import (
	"cmp"
	"context"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
)

const (
	claimSecrets = "secrets"
	claimMode    = "mode"
)

func (w *world) WriteNewSecrets() {
	w.newSecrets = harness.NewSecrets()
	w.oldSecrets = w.WriteSecrets(w.newSecrets)
}

// FinishRotation ignores the answers: a node that has restarted with the new secret may not reach the others yet.
func (w *world) FinishRotation(ctx context.Context) error {
	for _, node := range w.Nodes() {
		if _, err := w.pgquorum(ctx, node, "reload"); err != nil {
			return err
		}
	}
	if err := w.Redundant(ctx); err != nil {
		return err
	}
	w.AwaitNoProblem("rotation_unfinished")
	return w.hold(ctx, claimSecrets, func(ctx context.Context) (bool, error) {
		return true, cmp.Or(w.CheckSecrets(ctx, w.oldSecrets, false), w.CheckSecrets(ctx, w.newSecrets, true))
	})
}

// AwaitMode reads the setting as soon as quorum mode is claimed. The next trial of redundancy shows that no row is lost.
func (w *world) AwaitMode(ctx context.Context, mode string) error {
	var d status.Doc
	if err := w.Poll(ctx, mode+" mode", func(ctx context.Context) (err error) {
		d, err = w.primaryStatus(ctx)
		return cmp.Or(err, harness.ErrorIf(d.Durability.Mode != mode || mode == "async" && d.Durability.Pending != nil, "it is not in force"))
	}); err != nil {
		return err
	}
	return w.hold(ctx, claimMode, func(ctx context.Context) (bool, error) {
		value, err := w.query(ctx, d.Primary, "show synchronous_commit")
		return true, cmp.Or(err, harness.ErrorIf((value == "on") != (mode == "quorum"), "synchronous_commit is "+value))
	})
}
