// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"context"
	"sync"

	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/pgctl/data/tablespace"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// A standby that replays CREATE TABLESPACE exits if the directory does not exist, and would corrupt another node's
// files if both had mounted the same one. So a node looks for such records in the WAL that it has yet to replay,
// creates their directories before a start, and watches that its tablespaces stay present and its own.

// pendingTablespaces are the tablespaces that the next start creates when it replays the WAL; see Position.
type pendingTablespaces struct {
	mu   sync.Mutex
	list []wal.Tablespace
}

func (t *pendingTablespaces) get() []wal.Tablespace {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.list
}

func (t *pendingTablespaces) set(list []wal.Tablespace) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.list = list
}

// prepareTablespaces creates the directories that replay will need. On a standby no other node may use them.
func (p *Postgres) prepareTablespaces(standby bool) error {
	return p.tablespaces.PrepareReplay(p.pending.get(), standby)
}

// WatchTablespaces monitors the tablespace directories until ctx ends, and calls tell with each result (PROTOCOL 8.7).
func (p *Postgres) WatchTablespaces(ctx context.Context, report func(tablespace.Inspection, error)) {
	p.tablespaces.Watch(ctx, func() {
		if p.Running() {
			report(p.tablespaces.Inspect())
			return
		}
		if !p.lifecycleMu.TryLock() { // the data directory is being replaced
			return
		}
		defer p.lifecycleMu.Unlock()
		if !fsinfo.HasEntry(p.dataFile("global/pg_control")) { // there is no data, or pg_upgrade has used it up
			report(tablespace.Inspection{}, nil)
			return
		}
		if err := p.prepareTablespaces(fsinfo.HasEntry(p.dataFile("standby.signal"))); err != nil {
			// Unfit means that a standby must not run with these directories.
			report(tablespace.Inspection{Defect: err.Error(), Unfit: true}, nil)
			return
		}
		gone, err := p.tablespaces.Missing(p.pending.get)
		report(tablespace.Inspection{Defect: gone}, err)
	})
}

// missingTablespace names a tablespace whose files are gone, or returns "".
func (p *Postgres) missingTablespace() (string, error) {
	return p.tablespaces.Missing(func() []wal.Tablespace {
		end, _, _ := wal.EndOfDirectory(p.opt.DataDir) // after an error, use what was read before it
		return end.Tablespaces
	})
}
