// SPDX-License-Identifier: Apache-2.0

package restoreorder

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/backup"
	"github.com/pgquorum/pgquorum/internal/bounded"
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/internal/textfile"
)

// Order is the path of a file with a recovery target, as in PGQUORUM_RESTORE_ONCE. The empty one is never pending.
type Order string

// Text returns the content of the file.
func Text(target backup.RecoveryTarget) string { return target.String() + "\n" }

// Target returns a value for PGQUORUM_RESTORE, or "" if the order has been carried out or withdrawn.
func (o Order) Target() (string, error) {
	if o == "" {
		return "", nil
	}
	dir := filepath.Dir(string(o))
	_, err := os.Stat(dir)
	if err != nil { // a forgotten mount must not lead to an empty database
		return "", fmt.Errorf("its directory is not mounted: %w", err)
	}
	text, err := bounded.ReadSettingFile(string(o))
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	if err != nil {
		return "", err
	}
	err = unix.Access(dir, unix.W_OK)
	if err != nil {
		return "", fmt.Errorf("the file could not be deleted after the restore: %s: %w", dir, err)
	}
	target := strings.TrimSpace(textfile.Decode(text))
	_, err = backup.ParseRecoveryTarget(target)
	if err != nil {
		return "", fmt.Errorf("its content %w", err)
	}
	return target, nil
}

// Pending reports whether the order is still to be carried out.
func (o Order) Pending() bool {
	return fsinfo.HasEntry(string(o))
}

// Complete keeps the order from acting again. It may be repeated.
func (o Order) Complete() error {
	if !o.Pending() {
		return nil
	}
	return durable.Remove(string(o))
}
