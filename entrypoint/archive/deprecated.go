// SPDX-License-Identifier: Apache-2.0

// Names of release 0.1.0. They keep programs compiling that were written against it.

package archive

import (
	"context"
	"io"
	"log/slog"

	"github.com/pgquorum/pgquorum/backup"
	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/pgctl"
	"github.com/pgquorum/pgquorum/pgctl/basebackup"
)

// Deprecated: Use [CheckConfig].
func Check(cfg *config.Config) error { return CheckConfig(cfg) }

// Deprecated: Use [ExplainRestoreError].
func Explain(err error) error { return ExplainRestoreError(err) }

// Deprecated: Use [RestoreDataDir].
func Fill(cfg *config.Config, log *slog.Logger, progress func(string)) pgctl.FetchBackup {
	return RestoreDataDir(cfg, log, progress)
}

// Deprecated: Use [Supervisor].
type Keeper = Supervisor

// Deprecated: Use [ListBackups].
func List(ctx context.Context, env []string, w io.Writer) error { return ListBackups(ctx, env, w) }

// Deprecated: Use [ClusterState].
func Scene(v *view.View, server basebackup.Server) backup.ClusterState {
	return ClusterState(v, server)
}
