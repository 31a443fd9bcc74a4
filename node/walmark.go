// SPDX-License-Identifier: Apache-2.0

package node

import (
	"sync"
	"sync/atomic"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/walmark"
)

// Somebody may run pg_resetwal on a stopped node, or put an older copy of its data directory back. Postgres would start
// on that, without commits that the node has acknowledged. So the node regularly stores a mark: the end of a WAL record
// that is on its disk. WAL that does not continue the mark is not trusted (PROTOCOL 9.18).

const walMarkFile = "walmark.json"

// walMark keeps the node's mark in the state directory, where it survives whatever happens to the data directory.
type walMark struct {
	files *stateFiles

	writing sync.Mutex                   // a stop may save a mark while a background task does
	saved   atomic.Pointer[walmark.Mark] // as in the file; reading it never waits for the disk
}

// openWALMark reads the mark. A missing or damaged file claims nothing. It is written now, because later the disk may be
// full.
func openWALMark(files *stateFiles) (*walMark, error) {
	w := &walMark{files: files}
	var mark walmark.Mark
	if files.read(walMarkFile, &mark) == nil {
		w.saved.Store(&mark)
		return w, nil
	}
	w.saved.Store(&walmark.Mark{})
	return w, files.rewrite(walMarkFile, walmark.Mark{})
}

func (w *walMark) save(system cluster.SystemID, position cluster.Position) error {
	w.writing.Lock()
	defer w.writing.Unlock()
	mark := walmark.Mark{System: system, Position: position}
	if mark == *w.saved.Load() {
		return nil
	}
	if err := w.files.rewrite(walMarkFile, mark); err != nil {
		return err
	}
	w.saved.Store(&mark)
	return nil
}

// forget clears the mark, for data that is replaced on purpose.
func (w *walMark) forget() error { return w.save(0, cluster.Position{}) }

func (w *walMark) check(wal walmark.Extent) walmark.Break { return w.saved.Load().Check(wal) }
