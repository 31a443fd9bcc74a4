// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package lifecycle

import (
	"context"
	"os"

	"filippo.io/age"

	"github.com/pgquorum/pgquorum/cluster"
)

// misconfigure recreates a node with one entry of its mounts or variables changed, and waits for the problem that names it.
func (w *world) misconfigure(ctx context.Context, node string, entries map[string]string, name, value string, code cluster.ProblemCode) error {
	old, had := entries[name]
	w.undo = append(w.undo, func(ctx context.Context) error {
		entries[name] = old
		if !had {
			delete(entries, name)
		}
		return w.Recreate(ctx, node, "")
	})
	entries[name] = value
	if err := w.Recreate(ctx, node, ""); err != nil {
		return err
	}
	return w.awaitProblem(ctx, node, code)
}

// unshareStore gives a node an empty directory where the others have the share.
func (w *world) unshareStore(ctx context.Context, node string) error {
	dir := w.T.TempDir()
	if err := os.Chmod(dir, 0o777); err != nil {
		return err
	}
	return w.misconfigure(ctx, node, w.options.Mounts, node+":/backup", dir, "backup_inaccessible")
}

// dropKey gives a node a new backup key without the old one.
func (w *world) dropKey(ctx context.Context, node string) error {
	key, err := age.GenerateX25519Identity()
	if err != nil {
		return err
	}
	return w.misconfigure(ctx, node, w.options.NodeEnv[node], keyVariable, key.String(), "backup_undecryptable")
}

// lockStore keeps all nodes out of the store.
func (w *world) lockStore() error {
	w.undo = append(w.undo, func(context.Context) error { return os.Chmod(w.options.BackupDir, 0o777) })
	err := os.Chmod(w.options.BackupDir, 0)
	w.ExecAsPostgres(w.PrimaryNode(), "! ls /backup")
	return err
}
