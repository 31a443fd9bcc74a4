// SPDX-License-Identifier: Apache-2.0

package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/backup"
	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/pgctl"
	"github.com/pgquorum/pgquorum/pgctl/datadir"
)

// RestoreDataDir returns the function that restores a new cluster's data directory to the target in PGQUORUM_RESTORE (PROTOCOL
// 19.9).
func RestoreDataDir(cfg *config.Config, log *slog.Logger, progress func(string)) pgctl.FetchBackup {
	return func(ctx context.Context, dir string, mapTablespace backup.TablespaceMapper) ([]string, func() error, error) {
		p, err := planRestore(ctx, cfg)
		if err != nil {
			return nil, nil, err
		}
		log.Info("restoring a backup", "id", p.Base.ID, "from", p.Line.ID, "moment", cfg.Restore)
		program, err := os.Executable()
		if err != nil {
			return nil, nil, err
		}
		of := "restoring the backup of " + p.Base.Began.Format(time.RFC3339) + ": "
		if err := datadir.Unpack(dir, func(into string) error {
			return p.Extract(ctx, into, mapTablespace, func(bytes int64) {
				progress(of + fmt.Sprintf("%d of %d MB", bytes>>20, p.Base.Bytes>>20))
			})
		}); err != nil {
			return nil, nil, err
		}
		progress(of + "replaying WAL")
		return p.StartRecovery(ctx, dir, program)
	}
}

func planRestore(ctx context.Context, cfg *config.Config) (*backup.RestorePlan, error) {
	m, err := backup.ParseRecoveryTarget(cfg.Restore)
	if err != nil {
		return nil, err
	}
	b, err := bucket.Open(cmp.Or(cfg.RestoreFrom, cfg.Backup), credentials(cfg))
	if err != nil {
		return nil, err
	}
	return backup.PlanRestore(ctx, b, m)
}

// targetNotReached is Postgres' message when the WAL ends before the recovery target.
const targetNotReached = "recovery ended before configured recovery target was reached"

// ExplainRestoreError adds the remedy to the error of a failed restore.
func ExplainRestoreError(err error) error {
	if damage := (*backup.DamageError)(nil); errors.As(err, &damage) { // Postgres' own message would mislead
		return fmt.Errorf("restore a backup: %w", damage)
	}
	if err != nil && strings.Contains(err.Error(), targetNotReached) {
		return fmt.Errorf("the archive has no commit after the recovery target, or lacks WAL before it: "+
			"name a time before the last commit, or set PGQUORUM_RESTORE=latest (%w)", err)
	}
	return err
}
