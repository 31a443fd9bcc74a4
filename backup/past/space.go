// SPDX-License-Identifier: Apache-2.0

package past

import (
	"fmt"
	"io/fs"
	"path/filepath"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/bytesize"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
)

// checkSpace fails unless bytes fit into dir, and leave a node on that volume enough to go on.
func checkSpace(dir string, bytes int64) error {
	volume, err := fsinfo.SpaceAt(dir)
	if err != nil {
		return fmt.Errorf("measure the free space: %w", err)
	}
	reserve := max(cluster.CloneReserve, min(volume.Size/8, 1<<30))
	return checkFits(filepath.Dir(dir), volume.Free, bytes+reserve)
}

func checkFits(where string, free, needed int64) error {
	if free >= needed {
		return nil
	}
	return fmt.Errorf("too little space for the restored data: %s has %s free, and needs %s: enlarge the volume, or free space on it",
		where, bytesize.Format(free), bytesize.Format(needed))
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
