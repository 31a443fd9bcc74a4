// SPDX-License-Identifier: Apache-2.0

package raft

import (
	"errors"
	"fmt"

	"github.com/pgquorum/pgquorum/internal/fsinfo"
)

// A full disk must not stop raft for longer than it lasts. etcd's write-ahead log creates its next segment file in the
// background, and keeps a failure to report it much later, as a failed write, which is fatal. So the store watches the
// free space whenever such an allocation may be under way, and reopens the log after a shortage.

// diskIsFull reports whether the log's next segment may not fit into dir. It is a variable for tests.
var diskIsFull = func(dir string) bool {
	vol, err := fsinfo.SpaceAt(dir)
	if err != nil {
		return false
	}
	return (vol.Size != 0 && uint64(vol.Free) < 2*segmentBytes) || (vol.Inodes != 0 && vol.FreeInodes < 2)
}

// allocationSaves is for how many heartbeats after a write the log may still be allocating its next segment.
const allocationSaves = 100

// reopenAfterFullDisk reopens the log once a full disk has space again. etcd's log allocates its next segment in advance
// and only once: after a failure it would fail when it needs that segment, however much is free by then.
func (s *WALStore) reopenAfterFullDisk(writes bool) error {
	s.idle++
	if writes {
		s.idle = 0
	}
	was := s.wasFull
	if !was && s.idle > allocationSaves {
		return nil
	}
	s.wasFull = diskIsFull(s.opts.Dir)
	if !was || s.wasFull {
		return nil
	}
	if err := errors.Join(s.wal.Sync(), s.wal.Close()); err != nil {
		return fmt.Errorf("close write-ahead log: %w", err)
	}
	_, hs, _, err := s.readLog(s.listed, false)
	if err != nil {
		return err
	}
	if err := s.wal.Save(hs, nil); err != nil { // for the head of the next segment, as in open
		return fmt.Errorf("save hard state: %w", err)
	}
	return nil
}
