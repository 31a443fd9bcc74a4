// SPDX-License-Identifier: Apache-2.0

package walarchive

import (
	"context"
	"os"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// After a failover, a standby's WAL receiver fetches the history file of each new timeline number before it streams, at
// a round trip each. Commits may wait for that standby meanwhile. For a distant one, the new primary therefore sends
// the files along with its permission to attach, and the standby stores them before its receiver starts.

// Limits on what goes into one message between nodes, and on the fsyncs that it causes.
const (
	maxHistoryFiles = 16
	maxHistoryBytes = 64 << 10
)

// Histories copies timeline history files between nodes, in place of a WAL receiver (PROTOCOL 5.5.j).
type Histories struct {
	Dir  string                                // pg_wal
	Mode func(context.Context) (string, error) // archive_mode
}

// Read returns the files that lead from one timeline to a later one, or nil if they are better left to the receiver.
func (h Histories) Read(from, to cluster.Timeline) *cluster.HistoryFiles {
	if to <= from || to-from > maxHistoryFiles {
		return nil
	}
	all, size := &cluster.HistoryFiles{First: from + 1}, 0
	for t := all.First; t <= to; t++ {
		content, err := os.ReadFile(walDir(h.Dir).path(wal.HistoryName(t)))
		if size += len(content); err != nil || size > maxHistoryBytes {
			return nil
		}
		all.Files = append(all.Files, content)
	}
	return all
}

// Store writes the missing files in a receiver's order, and with the archive status that it would give them.
func (h Histories) Store(ctx context.Context, all cluster.HistoryFiles) error {
	mode, err := h.Mode(ctx)
	if err != nil {
		return err
	}
	dir := walDir(h.Dir)
	mark := dir.markDone
	if mode == "always" {
		mark = dir.markReady
	}
	for i, content := range all.Files {
		name := wal.HistoryName(all.First + cluster.Timeline(i))
		if fsinfo.HasEntry(dir.path(name)) {
			continue
		}
		if err := durable.WriteFile(dir.path(name), content); err != nil {
			return err
		}
		if err := mark(name); err != nil {
			return err
		}
	}
	return nil
}
