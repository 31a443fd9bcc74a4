// SPDX-License-Identifier: Apache-2.0

package tablespace

import (
	"context"
	"path/filepath"
	"time"

	"github.com/pgquorum/pgquorum/internal/fswatch"
)

// Polling intervals for what inotify does not report: another node's claim, the file with which it marks a tablespace's
// directory as its own. The short one applies while a standby waits to see whether the primary claims the same
// directory.
const (
	inspectInterval   = time.Second
	claimPollInterval = 10 * time.Millisecond
)

// Watch calls inspect at once, then every second and whenever Postgres creates or drops a tablespace. It uses inotify,
// because a standby must stop before it writes into another node's files.
func (k *Manager) Watch(ctx context.Context, inspect func()) {
	w := fswatch.New()
	defer w.Close()
	changed := w.Notify()
	for ctx.Err() == nil {
		_ = w.Add(filepath.Join(k.opt.DataDir, "pg_tblspc")) // each time, because a clone or an initdb creates a new directory
		inspect()
		k.mu.Lock()
		wait := inspectInterval
		if k.claimPending {
			wait = claimPollInterval
		}
		k.mu.Unlock()
		select {
		case <-ctx.Done():
		case <-changed:
		case <-k.opt.Pulse.After(wait):
		}
	}
}
