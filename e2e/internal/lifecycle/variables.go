// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package lifecycle

import (
	"cmp"
	"context"
	"errors"
	"os"
	"strings"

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

// ReplaceSecretFiles saves new secrets as editors do, which a running container cannot see, and does what reload then advises.
func (w *world) ReplaceSecretFiles(ctx context.Context) error {
	for _, name := range []string{"pgquorum_secret", "pgquorum_gateway_key"} {
		path := w.SecretFile(name)
		info, errStat := os.Stat(path)
		old, err := os.ReadFile(path)
		w.Must(errors.Join(errStat, err))
		w.Must(errors.Join(os.Remove(path), os.WriteFile(path, old, info.Mode())))
	}
	w.WriteNewSecrets()
	primary := w.PrimaryNode()
	res, err := w.pgquorum(ctx, primary, "reload")
	w.Must(err)
	for command, value := range map[string]string{"accept-secret": w.newSecrets.Secret, "accept-secret --gateway-key": w.newSecrets.GatewayKey} {
		if !strings.Contains(res.Stdout+res.Stderr, "pgquorum "+command+" <") {
			return FalseClaim{claimAdvice, errors.New("reload does not name " + command + ": " + res.Stdout + res.Stderr)}
		}
		w.MustExec(primary, "echo "+value+" | pgquorum "+command)
	}
	for _, node := range w.Nodes() {
		w.StopNode(node)
		if err := w.rejoin(ctx, node); err != nil {
			return FalseClaim{claimAdvice, err}
		}
	}
	w.tried[claimAdvice]++
	return nil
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
		return cmp.Or(err, harness.ErrorIf(d.Durability.Mode != mode || (mode == "async" && d.Durability.Pending != nil), "it is not in force"))
	}); err != nil {
		return err
	}
	return w.hold(ctx, claimMode, func(ctx context.Context) (bool, error) {
		value, err := w.query(ctx, d.Primary, "show synchronous_commit")
		return true, cmp.Or(err, harness.ErrorIf((value == "on") != (mode == "quorum"), "synchronous_commit is "+value))
	})
}
