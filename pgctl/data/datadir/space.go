// SPDX-License-Identifier: Apache-2.0

package datadir

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"sync"
	"syscall"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/pgctl/data/tablespace"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// Postgres panics when it cannot write WAL, and a node on a full disk cannot even be promoted or cloned. This file
// measures the free space, from which package cluster decides what to do, and keeps two files that only reserve space:
//
//   - The "ballast" is deleted before a promotion, to make room for the first segment of the next timeline.
//   - The much smaller "spare" is deleted before a clone, to make room for its journal.

// ballastFile is the reserve that a promotion on a full disk deletes (PROTOCOL 5.6.a).
func (d *Dir) ballastFile() string { return d.stateFile("ballast") }

// Space reports the free bytes and inodes of the volumes that hold the WAL, the data and the tablespaces. Without a data
// directory it returns the zero value.
func (d *Dir) Space() (cluster.Space, error) {
	s, err := d.space()
	if errors.Is(err, fs.ErrNotExist) {
		return cluster.Space{}, nil
	}
	if err != nil {
		return cluster.Space{}, fmt.Errorf("read the free space of %s: %w", d.file("pg_wal"), err)
	}
	return s, nil
}

func (d *Dir) space() (s cluster.Space, err error) {
	c, err := wal.ReadControl(d.opt.Path)
	if err != nil {
		return s, err
	}
	s = cluster.Space{Known: true, Segment: uint64(c.WALSegmentSize)}
	vol, err := readFileSystem(d.file("pg_wal"))
	if err != nil {
		return s, err
	}
	s.Size, s.Free, s.Inodes = vol.Bytes.Total, vol.Bytes.Free, vol.Inodes
	of, err := os.Stat(d.file("pg_wal"))
	if err != nil {
		return s, err
	}
	ours, err := os.Stat(d.opt.State)
	if err != nil {
		return s, err
	}
	// The state directory is on the data's volume, so another device means that the WAL has a volume of its own.
	s.Apart = of.Sys().(*syscall.Stat_t).Dev != ours.Sys().(*syscall.Stat_t).Dev
	if s.Apart {
		if vol, err = readFileSystem(d.opt.Path); err != nil {
			return s, err
		}
		s.DataSize, s.DataFree = vol.Bytes.Total, vol.Bytes.Free
		s = s.WithInodes(vol.Inodes)
	}
	s = d.withTablespaces(s, ours)
	// The size of the data tells whether a clone fits beside it. It is costly to measure, so only where that is in
	// doubt.
	if dev := s.DataDevice(); dev.Total+cluster.CloneReserve > 2*dev.Free { // otherwise a copy of the whole volume would fit
		s.DataBytes = d.recentSize()
	}
	ballast, err := os.Lstat(d.ballastFile())
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return s, nil
	case err != nil:
		return s, err
	case !s.Apart: // on another volume than the WAL it would be of no use
		s.Ballast = min(uint64(ballast.Size()), uint64(ballast.Sys().(*syscall.Stat_t).Blocks)*512)
	}
	return s, nil
}

// withTablespaces adds the tablespaces that are not on the volume of ours. One that cannot be read is left to the
// tablespace manager, which reports it.
func (d *Dir) withTablespaces(s cluster.Space, ours fs.FileInfo) cluster.Space {
	links, _ := tablespace.Links(d.opt.Path)
	for _, l := range links {
		info, err := os.Stat(l.Path)
		if err != nil || info.Sys().(*syscall.Stat_t).Dev == ours.Sys().(*syscall.Stat_t).Dev {
			continue
		}
		if vol, err := readFileSystem(l.Path); err == nil {
			s = s.WithTablespace(vol)
		}
	}
	return s
}

// readFileSystem returns the bytes and inodes of the file system that holds path.
func readFileSystem(path string) (cluster.FileSystem, error) {
	vol, err := fsinfo.SpaceAt(path)
	return cluster.FileSystem{
		Path:   path,
		Bytes:  cluster.Quota{Total: uint64(vol.Size), Free: uint64(vol.Free)},
		Inodes: cluster.Quota{Total: vol.Inodes, Free: vol.FreeInodes},
	}, err
}

const (
	firstMeasureDelay = 5 * time.Second // so that it does not compete with the start of Postgres
	measureInterval   = 5 * time.Minute
)

// measurement is the last result of Size.
type measurement struct {
	mu    sync.Mutex
	bytes uint64
	next  time.Time
	busy  bool
}

// recentSize returns the size that the data directory had some minutes ago, or zero. It measures in the background,
// because that reads every directory.
func (d *Dir) recentSize() uint64 {
	m := &d.measured
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.next.IsZero() {
		m.next = time.Now().Add(firstMeasureDelay)
	}
	if !m.busy && !time.Now().Before(m.next) {
		m.busy = true
		go func() {
			bytes, _ := d.Size() // what it found before an error is a lower bound
			m.mu.Lock()
			defer m.mu.Unlock()
			m.bytes, m.next, m.busy = uint64(bytes), time.Now().Add(measureInterval), false
		}()
	}
	return m.bytes
}

// MakeBallast creates the ballast file durably and completely, or not at all.
func (d *Dir) MakeBallast(ctx context.Context) error {
	d.ballast.Lock()
	defer d.ballast.Unlock()
	return durable.Reserve(ctx, d.ballastFile(), cluster.BallastSize)
}

// DropBallast deletes the ballast file. Its blocks are free when this returns: some file systems free them only with
// the next commit of their journal.
func (d *Dir) DropBallast() error {
	d.ballast.Lock()
	defer d.ballast.Unlock()
	return durable.Remove(d.ballastFile(), durable.TempName(d.ballastFile()))
}

// A clone deletes the spare file, so that it can write its first small files on a full disk. The ballast is usually
// gone by then (PROTOCOL 8.5.a).
const (
	spareFile = "spare"
	spareSize = 256 << 10
)

// MakeSpare creates the spare file if it is missing and fits.
func (d *Dir) MakeSpare() {
	if !fsinfo.HasEntry(d.stateFile(spareFile)) {
		_ = durable.Reserve(context.Background(), d.stateFile(spareFile), spareSize)
	}
}

// DropSpare deletes the spare file.
func (d *Dir) DropSpare() error { return durable.Remove(d.stateFile(spareFile)) }
