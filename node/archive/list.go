// SPDX-License-Identifier: Apache-2.0

package archive

import (
	"context"
	"encoding/json"
	"io"

	"github.com/pgquorum/pgquorum/backup"
	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/internal/bounded"
)

// ListBackups writes what can be restored, for pgquorum backups.
func ListBackups(ctx context.Context, env []string, w io.Writer) error {
	return eachBucket(env, func(b bucket.Bucket) error { return backup.PrintCatalog(ctx, w, b) })
}

// BackupsJSON is ListBackups for pgquorum backups --json. After an error it has written nothing.
func BackupsJSON(ctx context.Context, env []string, w io.Writer) error {
	var doc struct {
		Locations []backup.Catalog `json:"locations"`
	}
	if err := eachBucket(env, func(b bucket.Bucket) error {
		c, err := backup.ReadCatalog(ctx, b)
		doc.Locations = append(doc.Locations, c)
		return err
	}); err != nil {
		return err
	}
	out := json.NewEncoder(w)
	out.SetIndent("", "  ")
	return out.Encode(doc)
}

// eachBucket visits PGQUORUM_BACKUP and then PGQUORUM_RESTORE_FROM, where they are set.
func eachBucket(env []string, visit func(bucket.Bucket) error) error {
	cfg, err := config.ParseBackup(env, bounded.ReadSettingFile)
	if err != nil {
		return err
	}
	for _, address := range []string{cfg.Backup, cfg.RestoreFrom} {
		if address == "" {
			continue
		}
		b, err := bucket.Open(address, Credentials(&cfg))
		if err != nil {
			return err
		}
		if err := visit(b); err != nil {
			return err
		}
	}
	return nil
}
