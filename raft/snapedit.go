// SPDX-License-Identifier: Apache-2.0

package raft

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
)

// EditSnapshots shows edit the data of every snapshot of the store in dir, and replaces them by what it returns, unless that is nil. A crash
// leaves each snapshot whole, edited or not. Damaged ones are left to OpenWAL. To replace anything, the store must be closed.
func EditSnapshots(dir string, edit func(data []byte) ([]byte, error)) error {
	dir = filepath.Join(dir, snapDir)
	files, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("list snapshots: %w", err)
	}
	for _, f := range files {
		var id snapID
		if _, err := fmt.Sscanf(f.Name(), "%016x-%016x", &id.index, &id.term); err != nil || id.file() != f.Name() {
			continue
		}
		snap, err := readSnap(dir, id)
		if unreadable(err) {
			return err
		}
		if err != nil {
			continue
		}
		if snap.Data, err = edit(snap.GetData()); err == nil && snap.Data != nil {
			err = writeSnap(dir, snap)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
