// SPDX-License-Identifier: Apache-2.0

package archive

import (
	"context"
	"io"
	"os"

	"github.com/pgquorum/pgquorum/backup"
	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/config"
)

// ListBackups writes what can be restored, for pgquorum backups.
func ListBackups(ctx context.Context, env []string, w io.Writer) error {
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
		if err := backup.PrintCatalog(ctx, w, b); err != nil {
			return err
		}
	}
	return nil
}
