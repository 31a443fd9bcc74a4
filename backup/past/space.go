// SPDX-License-Identifier: Apache-2.0

package past

import (
	"fmt"
	"io/fs"
	"path/filepath"
	"syscall"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/progress"
)

// checkSpace fails unless bytes fit into dir, and leave a node on that volume enough to go on.
func checkSpace(dir string, bytes int64) error {
	var volume syscall.Statfs_t
	if err := syscall.Statfs(dir, &volume); err != nil {
		return fmt.Errorf("measure the free space in %s: %w", dir, err)
	}
	reserve := max(cluster.CloneReserve, min(int64(volume.Blocks)*volume.Frsize/8, 1<<30))
	return checkFits(filepath.Dir(dir), int64(volume.Bavail)*volume.Frsize, bytes+reserve)
}

func checkFits(where string, free, needed int64) error {
	if free >= needed {
		return nil
	}
	return fmt.Errorf("too little space for the restored data: %s has %s free, and needs %s: enlarge the volume, or free space on it",
		where, progress.Size(free), progress.Size(needed))
}

func sizeOf(dir string) (bytes int64, err error) {
	err = filepath.Walk(dir, func(_ string, info fs.FileInfo, err error) error {
		if err == nil {
			bytes += info.Size()
		}
		return err
	})
	return bytes, err
}
