// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"context"
	"errors"
	"fmt"
	"os"
	"syscall"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
)

// Space reports the disk space of the WAL volume.
func (p *Postgres) Space() (cluster.Space, error) { return p.dir.Space() }

// MakeBallast creates the reserve file that is deleted for a promotion on a full disk.
func (p *Postgres) MakeBallast(ctx context.Context) error { return p.dir.MakeBallast(ctx) }

// DropBallast deletes the reserve file.
func (p *Postgres) DropBallast() error { return p.dir.DropBallast() }

// freeSpace is the total free space of the volumes that hold dirs. How a clone divides among them is not known in
// advance, so only the sum counts.
func freeSpace(dirs []string) (free int64, err error) {
	seen := map[uint64]bool{}
	for _, dir := range dirs {
		volume, errSpace := fsinfo.SpaceAt(dir)
		info, err := os.Stat(dir)
		if err = errors.Join(err, errSpace); err != nil {
			return 0, fmt.Errorf("read the free space: %w", err)
		}
		if dev := info.Sys().(*syscall.Stat_t).Dev; !seen[dev] {
			seen[dev] = true
			free += volume.Free
		}
	}
	return free, nil
}
