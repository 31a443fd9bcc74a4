// SPDX-License-Identifier: Apache-2.0

package datadir

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/durable"
	"github.com/pgquorum/pgquorum/pgctl/wal"
)

// Rewound data replay the WAL from the redo point of the last checkpoint before the fork. pg_rewind deletes the files that its source does
// not have any more, also those between that point and the record of the checkpoint. So they get a second name before (PROTOCOL 8.3.d).

// heldDir is in the state directory, because pg_rewind would delete it from the data.
const heldDir = "held-wal"

// HoldWAL gives every file of WAL a second name, until DropHeldWAL. If that is impossible, as for WAL on another volume, CompleteWAL tells.
func (d *Dir) HoldWAL() {
	held := d.stateFile(heldDir)
	entries, err := os.ReadDir(d.WALDir())
	if errors.Join(err, d.DropHeldWAL(), os.Mkdir(held, 0o700)) != nil {
		return
	}
	for _, e := range entries {
		_ = os.Link(filepath.Join(d.WALDir(), e.Name()), filepath.Join(held, e.Name())) // a directory needs none
	}
}

// DropHeldWAL removes those names.
func (d *Dir) DropHeldWAL() error { return os.RemoveAll(d.stateFile(heldDir)) }

var labelPlaces = regexp.MustCompile(`START WAL LOCATION: (\S+).*\nCHECKPOINT LOCATION: (\S+)`)

// CompleteWAL puts back what a rewind has deleted and replay needs. It returns an error if a file is missing all the same: the source lacks
// it too, so these data would never start.
func (d *Dir) CompleteWAL(c wal.Control) error {
	label, err := os.ReadFile(d.file("backup_label"))
	places := labelPlaces.FindStringSubmatch(string(label))
	if places == nil {
		return errors.Join(errors.New("backup_label does not say where replay begins"), err)
	}
	redo, err1 := cluster.ParseLSN(places[1])
	checkpoint, err2 := cluster.ParseLSN(places[2])
	held, _ := os.ReadDir(d.stateFile(heldDir)) // there may be none
	size := uint64(c.WALSegmentSize)
	first := uint64(redo) / size
	for _, e := range held {
		if _, n, ok := wal.ParseSegment(e.Name(), c.WALSegmentSize); ok && first <= n && n <= uint64(checkpoint)/size {
			if err := os.Link(filepath.Join(d.stateFile(heldDir), e.Name()), filepath.Join(d.WALDir(), e.Name())); err != nil && !errors.Is(err, fs.ErrExist) {
				return err
			}
		}
	}
	if err := errors.Join(err1, err2, durable.SyncDir(d.WALDir())); err != nil {
		return err
	}
	return d.wholeFrom(first, c)
}

// wholeFrom returns an error if the WAL has a gap behind the segment with this number. What is behind the last file comes by streaming.
func (d *Dir) wholeFrom(first uint64, c wal.Control) error {
	history, err := wal.ReadHistory(d.WALDir(), c.CheckpointTimeline)
	if err != nil {
		return err
	}
	size, gap := cluster.LSN(c.WALSegmentSize), ""
	for at := cluster.LSN(first) * size; at <= c.MinRecoveryPoint; at += size {
		name := wal.SegmentName(wal.TimelineAt(c.CheckpointTimeline, history, at+size), at, c.WALSegmentSize)
		info, err := os.Stat(filepath.Join(d.WALDir(), name))
		// pg_rewind empties a file before it copies it, and with it the held one. The source may remove its own just then.
		if whole := err == nil && info.Size() == int64(size); !whole {
			gap = cmp.Or(gap, name)
		} else if gap != "" {
			return fmt.Errorf("replay needs the WAL file %s, which neither this node nor the source has any more", gap)
		}
	}
	return nil
}
