// SPDX-License-Identifier: Apache-2.0

package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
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

func credentials(cfg *config.Config) bucket.Credentials {
	return bucket.Credentials{KeyID: cfg.S3KeyID, Secret: cfg.S3Secret.Reveal(), Token: cfg.S3Token.Reveal()}
}

// Fill makes the data of a new cluster from the backup that PGQUORUM_RESTORE names (PROTOCOL 19.9).
func Fill(cfg *config.Config, log *slog.Logger, progress func(string)) pgctl.Fill {
	return func(ctx context.Context, dir string, place backup.Place) ([]string, func() error, error) {
		p, err := find(ctx, cfg)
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
			return p.Unpack(ctx, into, place, func(bytes int64) {
				progress(of + fmt.Sprintf("%d of %d MB", bytes>>20, p.Base.Bytes>>20))
			})
		}); err != nil {
			return nil, nil, err
		}
		progress(of + "replaying the WAL behind it")
		return p.Recovery(ctx, dir, program)
	}
}

func find(ctx context.Context, cfg *config.Config) (*backup.Point, error) {
	m, err := backup.ParseMoment(cfg.Restore)
	if err != nil {
		return nil, err
	}
	b, err := bucket.Open(cmp.Or(cfg.RestoreFrom, cfg.Backup), credentials(cfg))
	if err != nil {
		return nil, err
	}
	return backup.Find(ctx, b, m)
}

// tooLate is what Postgres says if the WAL ends before the moment.
const tooLate = "recovery ended before configured recovery target was reached"

// Explain adds the way out to an error of a restore.
func Explain(err error) error {
	if damage := (*backup.DamageError)(nil); errors.As(err, &damage) { // what Postgres says of it would only mislead
		return fmt.Errorf("restore a backup: %w", damage)
	}
	if err != nil && strings.Contains(err.Error(), tooLate) {
		return fmt.Errorf("the backups have no commit from after that moment, or lack WAL before it: name a time before the last commit, or set PGQUORUM_RESTORE=latest (%w)", err)
	}
	return err
}

// Check refuses settings with which no backup could ever be made or restored.
func Check(cfg *config.Config) error {
	var bad []config.Problem
	for _, v := range [][2]string{{"PGQUORUM_BACKUP", cfg.Backup}, {"PGQUORUM_RESTORE_FROM", cfg.RestoreFrom}} {
		if v[1] == "" {
			continue
		}
		if _, err := bucket.Open(v[1], credentials(cfg)); err != nil {
			bad = append(bad, config.Problem{Variable: v[0], Rule: err.Error()})
		}
	}
	if cfg.Restore != "" {
		if _, err := backup.ParseMoment(cfg.Restore); err != nil {
			bad = append(bad, config.Problem{Variable: "PGQUORUM_RESTORE", Value: cfg.Restore, Rule: err.Error()})
		}
	}
	if len(bad) > 0 {
		return &config.Error{Problems: bad}
	}
	return nil
}

// List writes what can be restored.
func List(ctx context.Context, env []string, w io.Writer) error {
	cfg, err := config.ParseBackup(env, os.ReadFile)
	if err != nil {
		return err
	}
	for _, address := range []string{cfg.Backup, cfg.RestoreFrom} {
		if address == "" {
			continue
		}
		b, err := bucket.Open(address, credentials(&cfg))
		if err != nil {
			return err
		}
		if err := backup.Print(ctx, w, b); err != nil {
			return err
		}
	}
	return nil
}
