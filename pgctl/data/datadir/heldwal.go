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
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// A rewound server replays from the redo point of the last checkpoint before the fork. pg_rewind deletes the segments
// that its source no longer has, including those between that point and the checkpoint record. So they are hard-linked
// beforehand (PROTOCOL 8.3.d).

// heldDir is in the state directory, because pg_rewind would delete it from the data.
const heldDir = "held-wal"

// HoldWAL hard-links every WAL file until DropHeldWAL. Where that fails, as for WAL on another volume, RestoreHeldWAL
// reports any resulting gap.
func (d *Dir) HoldWAL() {
	held := d.stateFile(heldDir)
	entries, err := os.ReadDir(d.WALDir())
	if errors.Join(err, d.DropHeldWAL(), os.Mkdir(held, 0o700)) != nil {
		return
	}
	for _, e := range entries {
		_ = os.Link(filepath.Join(d.WALDir(), e.Name()), filepath.Join(held, e.Name())) // fails for directories, which need no link
	}
}

// DropHeldWAL removes the links of HoldWAL.
func (d *Dir) DropHeldWAL() error { return os.RemoveAll(d.stateFile(heldDir)) }

var labelLocations = regexp.MustCompile(`START WAL LOCATION: (\S+).*\nCHECKPOINT LOCATION: (\S+)`)

// RestoreHeldWAL puts back the segments that pg_rewind deleted and replay needs. It fails if one is still missing: the
// source lacks it too, so the server could never start.
func (d *Dir) RestoreHeldWAL(c wal.Control) error {
	label, err := os.ReadFile(d.file("backup_label"))
	locations := labelLocations.FindStringSubmatch(string(label))
	if locations == nil {
		return errors.Join(errors.New("backup_label does not say where replay begins"), err)
	}
	redo, err1 := cluster.ParseLSN(locations[1])
	checkpoint, err2 := cluster.ParseLSN(locations[2])
	held, _ := os.ReadDir(d.stateFile(heldDir)) // there may be none
	size := uint64(c.WALSegmentSize)
	first, last := uint64(redo)/size, uint64(checkpoint)/size
	for _, e := range held {
		_, number, isSegment := wal.ParseSegment(e.Name(), c.WALSegmentSize)
		if !isSegment || number < first || number > last {
			continue
		}
		err := os.Link(filepath.Join(d.stateFile(heldDir), e.Name()), filepath.Join(d.WALDir(), e.Name()))
		if err != nil && !errors.Is(err, fs.ErrExist) {
			return err
		}
	}
	if err := errors.Join(err1, err2, durable.SyncDir(d.WALDir())); err != nil {
		return err
	}
	return d.checkContiguous(first, c)
}

// checkContiguous returns an error if the WAL has a gap from this segment number on. WAL after the last file arrives by
// streaming.
func (d *Dir) checkContiguous(first uint64, c wal.Control) error {
	history, err := wal.ReadHistory(d.WALDir(), c.CheckpointTimeline)
	if err != nil {
		return err
	}
	// A missing file is a gap only if a complete one follows it.
	size, gap := cluster.LSN(c.WALSegmentSize), ""
	for at := cluster.LSN(first) * size; at <= c.MinRecoveryPoint; at += size {
		name := wal.SegmentName(wal.TimelineAt(c.CheckpointTimeline, history, at+size), at, c.WALSegmentSize)
		info, err := os.Stat(filepath.Join(d.WALDir(), name))
		// pg_rewind truncates a file before copying it, and with it our hard link. The source may remove its own
		// meanwhile.
		if whole := err == nil && info.Size() == int64(size); !whole {
			gap = cmp.Or(gap, name)
		} else if gap != "" {
			return fmt.Errorf("replay needs the WAL file %s, which neither this node nor the source has any more", gap)
		}
	}
	return nil
}
