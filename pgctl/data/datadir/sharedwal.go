// SPDX-License-Identifier: Apache-2.0

package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// pg_rewind copies all of its source's pg_wal, which is usually most of its work: wal_keep_size alone keeps 512 MB. But the
// segments before the fork are the same on both nodes. So those that HoldWAL has linked are left out of the source's list
// of files, and linked back afterwards (PROTOCOL 8.3.c). The result has the same files as a full copy.

// SharedWAL is the held segments that end before a fork.
type SharedWAL struct {
	dir     *Dir
	size    int64
	omitted map[string]bool // by the name of each segment: whether the source has listed it
}

// SharedWAL must be called between HoldWAL and BeginRewind. It is empty if the fork is zero, or anything is unreadable.
func (d *Dir) SharedWAL(fork cluster.LSN) SharedWAL {
	s := SharedWAL{dir: d, omitted: map[string]bool{}}
	c, err := wal.ReadControl(d.opt.Path)
	if err != nil {
		return s
	}
	history, err := wal.ReadHistory(d.WALDir(), c.Timeline())
	if err != nil {
		return s
	}
	s.size = int64(c.WALSegmentSize)
	size := cluster.LSN(s.size)
	for end := fork - fork%size; end > 0; end -= size {
		// Where the timeline changes, only the later one's file is complete.
		name := wal.SegmentName(wal.TimelineAt(c.Timeline(), history, end), end-size, c.WALSegmentSize)
		held := filepath.Join(d.stateFile(heldDir), name)
		info, err := os.Stat(held)
		if err != nil || info.Size() != s.size || !wal.SegmentInUse(held, end-size) {
			break
		}
		s.omitted[name] = false
	}
	return s
}

// Omit reports whether a file of the source need not be copied. Restore then puts it back.
func (s SharedWAL) Omit(file string, size int64) bool {
	dir, name := path.Split(file)
	_, isShared := s.omitted[name]
	if dir != walDir+"/" || !isShared || size != s.size {
		return false
	}
	s.omitted[name] = true
	return true
}

// Restore links the omitted segments into pg_wal. RestoreHeldWAL must follow, and makes that durable.
func (s SharedWAL) Restore() error {
	for name, omitted := range s.omitted {
		if !omitted {
			continue
		}
		err := os.Link(filepath.Join(s.dir.stateFile(heldDir), name), filepath.Join(s.dir.WALDir(), name))
		if err != nil && !errors.Is(err, fs.ErrExist) { // pg_rewind may keep those that replay needs
			return fmt.Errorf("put back the WAL before the fork: %w", err)
		}
	}
	return nil
}
