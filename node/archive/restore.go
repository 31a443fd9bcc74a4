// SPDX-License-Identifier: Apache-2.0

package archive

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/backup"
	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/internal/progress"
	"github.com/pgquorum/pgquorum/pgctl"
	"github.com/pgquorum/pgquorum/pgctl/data/datadir"
)

// With PGQUORUM_RESTORE, the node that founds a cluster restores a backup in place of running initdb. This file is the
// part before PostgreSQL starts. It finds the target in the archived WAL and reads the small objects first, so that a
// mistake shows before the long download. It then extracts the base backup, and returns the settings for recovery with
// a function to call afterwards. The cluster's configuration and key-value store are stored apart from the base backup.
// Their versions at the target are left in files, which the node applies later.

// RestoreDataDir returns the function that restores a new cluster's data directory to the target in PGQUORUM_RESTORE
// (PROTOCOL 19.9). It also writes the key-value store to a file, if one is named (PROTOCOL 18.8).
func RestoreDataDir(cfg *config.Config, log *slog.Logger, show func(string), storeFile string) pgctl.FetchBackup {
	return func(ctx context.Context, dir string, mapTablespace backup.TablespaceMapper) ([]string, func() error, error) {
		p, err := findTarget(ctx, cfg, dir, log, show)
		if err != nil {
			return nil, nil, err
		}
		log.Info("restoring a backup", "id", p.Base.ID, "from", p.Line.ID, "moment", cfg.Restore)
		program, err := os.Executable()
		if err != nil {
			return nil, nil, err
		}
		version, err := chooseConfig(ctx, p, log)
		if err != nil {
			return nil, nil, err
		}
		if err := leaveStore(ctx, p, log, storeFile); err != nil {
			return nil, nil, fmt.Errorf("read the key-value store of the backup: %w", err)
		}
		needs, err := p.Needs(ctx)
		if err != nil {
			return nil, nil, err
		}
		of := "restoring the backup of " + p.Base.Began.Format(time.RFC3339) + ": "
		p.Steps = progress.Report(time.Now, func(note string) { show(of + note) }, log)
		count := p.Steps.Begin("downloading")
		if err := datadir.Unpack(dir, func(into string) error {
			return p.Extract(ctx, into, mapTablespace, func(bytes int64) { count(bytes, p.Base.Bytes) })
		}); err != nil {
			return nil, nil, err
		}
		if err := leaveConfig(dir, version); err != nil {
			return nil, nil, fmt.Errorf("write the restored configuration: %w", err)
		}
		settings, done, err := p.StartRecovery(ctx, dir, program)
		return append(settings, needs.Settings()...), done, err
	}
}

// chooseConfig returns the version of the cluster's configuration to restore, or nil (PROTOCOL 21.8).
func chooseConfig(ctx context.Context, p *backup.RestorePlan, log *slog.Logger) (*cluster.ConfigVersion, error) {
	v, warnings, err := p.Config(ctx)
	if err != nil {
		return nil, fmt.Errorf("read the configuration of the backup: %w", err)
	}
	for _, text := range warnings {
		log.Warn("the restored configuration may be older than the data: check the settings, pg_hba.conf and pg_ident.conf", "reason", text)
	}
	if v == nil {
		log.Info("restoring the configuration files of the base backup")
	} else {
		log.Info("restoring the configuration", "version", v.Version, "made", time.UnixMilli(v.At).UTC().Format(time.RFC3339))
	}
	return v, nil
}

// leaveConfig leaves a version in the data directory, for pgctl to apply. Without one, it removes what the base backup
// or an earlier attempt may have left.
func leaveConfig(dir string, v *cluster.ConfigVersion) error {
	file := filepath.Join(dir, datadir.RestoredConfigFile)
	if v == nil {
		return durable.Remove(file)
	}
	text, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return durable.WriteFile(file, text)
}

func leaveStore(ctx context.Context, p *backup.RestorePlan, log *slog.Logger, file string) error {
	if file == "" {
		return nil
	}
	text, warnings, err := p.Store(ctx)
	if err != nil {
		return err
	}
	for _, text := range warnings {
		log.Warn("the restored key-value store may be older than the data", "reason", text)
	}
	return durable.WriteFile(file, text)
}

func findTarget(ctx context.Context, cfg *config.Config, dir string, log *slog.Logger, show func(string)) (*backup.RestorePlan, error) {
	m, err := backup.ParseRecoveryTarget(cfg.Restore)
	if err != nil {
		return nil, err
	}
	b, err := bucket.Open(cmp.Or(cfg.RestoreFrom, cfg.Backup), Credentials(cfg))
	if err != nil {
		return nil, err
	}
	q := backup.Search{Bucket: b, Spool: filepath.Join(dir, "pgquorum_restore"), KeepWAL: true, Steps: progress.Report(time.Now, show, log)}
	found, err := q.Find(ctx, m)
	if err == nil && found.Warning() != "" {
		log.Warn("the restored data is damaged: run pgquorum verify", "reason", found.Warning())
	}
	return found.RestorePlan, err
}

// targetNotReached is Postgres' message when the WAL ends before the recovery target.
const targetNotReached = "recovery ended before configured recovery target was reached"

// ExplainRestoreError adds the remedy to the error of a failed restore.
func ExplainRestoreError(err error) error {
	if damage, ok := errors.AsType[*backup.DamageError](err); ok { // Postgres' own message would mislead
		return fmt.Errorf("restore a backup: %w", damage)
	}
	if err != nil && strings.Contains(err.Error(), targetNotReached) {
		return fmt.Errorf("the archive has no commit after the recovery target, or lacks WAL before it: "+
			"name a time before the last commit, or set PGQUORUM_RESTORE=latest (%w)", err)
	}
	return err
}
