// SPDX-License-Identifier: Apache-2.0

package scrub

import (
	"context"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/poll"
	"github.com/pgquorum/pgquorum/pgformat/pages"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// A page that is invalid on disk, as by its checksum, is only a suspect. This file decides whether it is damaged, which
// leads to a repair of the node. A page in an orphan, a file that the catalogs assign to no relation, does not count:
// no query reads it.

// Server is the running Postgres. See pgctl.PageServer.
type Server interface {
	Checkpoint(ctx context.Context) error
	Name(ctx context.Context, p cluster.Page) (named cluster.Page, orphan bool)
	Complaints() <-chan cluster.Page
}

// judge returns the pages that are damaged (PROTOCOL 24.2). After a crash or a clone, a page may be torn on disk while
// replay has restored it in a buffer, so only those count that are still invalid when all buffers have been written.
func judge(ctx context.Context, pg Server, dataDir string, suspects cluster.Pages) (cluster.Pages, error) {
	suspects, err := invalidOnDisk(dataDir, suspects)
	var named cluster.Pages
	for _, p := range suspects {
		if p, orphan := pg.Name(ctx, p); !orphan {
			named = append(named, p)
		}
	}
	if len(named) == 0 {
		return nil, err
	}
	if err := awaitCheckpoint(ctx, pg, dataDir); err != nil {
		return nil, err
	}
	return invalidOnDisk(dataDir, named)
}

func invalidOnDisk(dataDir string, all cluster.Pages) (cluster.Pages, error) {
	dir, err := pages.Open(dataDir)
	if err != nil {
		return nil, err
	}
	return dir.Invalid(all)
}

// awaitCheckpoint returns when a checkpoint or restartpoint has begun and ended. Only the control file proves that: on a
// standby the command may succeed without one, and with a damaged catalog no command may work.
func awaitCheckpoint(ctx context.Context, pg Server, dataDir string) error {
	left := 1
	if pg.Checkpoint(ctx) != nil { // an older one may still be in progress
		left++
	}
	last, err := wal.ReadControl(dataDir)
	for pause := time.Duration(0); err == nil && left > 0; pause = min(pause+100*time.Millisecond, 10*time.Second) {
		if !poll.Sleep(ctx, pause) {
			return ctx.Err()
		}
		_ = pg.Checkpoint(ctx)
		before := last.Checkpoint
		if last, err = wal.ReadControl(dataDir); last.Checkpoint != before {
			left--
		}
	}
	return err
}
