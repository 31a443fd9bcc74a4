// SPDX-License-Identifier: Apache-2.0

package datadir

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"syscall"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/durable"
	"github.com/pgquorum/pgquorum/pgctl/wal"
)

// ballastFile is the reserve that a promotion on a full disk deletes (PROTOCOL 5.6.a).
func (d *Dir) ballastFile() string { return d.stateFile("ballast") }

// Space reports the size and free space of the WAL's file system. Without a data directory it returns the zero value.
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
	if s.Size, s.Free, err = diskUsage(d.WALDir()); err != nil {
		return s, err
	}
	of, err := os.Stat(d.WALDir())
	if err != nil {
		return s, err
	}
	ours, err := os.Stat(d.opt.State)
	if err != nil {
		return s, err
	}
	if s.Apart = of.Sys().(*syscall.Stat_t).Dev != ours.Sys().(*syscall.Stat_t).Dev; s.Apart {
		if s.DataSize, s.DataFree, err = diskUsage(d.opt.Path); err != nil {
			return s, err
		}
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

// diskUsage returns the size and free space of the file system that holds path.
func diskUsage(path string) (size, free uint64, err error) {
	var vol syscall.Statfs_t
	err = syscall.Statfs(path, &vol)
	block := uint64(max(vol.Frsize, 1))
	return vol.Blocks * block, vol.Bavail * block, err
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
	if _, err := os.Lstat(d.stateFile(spareFile)); err != nil {
		_ = durable.Reserve(context.Background(), d.stateFile(spareFile), spareSize)
	}
}

// DropSpare deletes the spare file.
func (d *Dir) DropSpare() error { return durable.Remove(d.stateFile(spareFile)) }
