// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"sync"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/internal/proc"
	"github.com/pgquorum/pgquorum/internal/procfs"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// A clone keeps as much of the WAL of its duration as fits. It streams the rest from the primary's slot later, no faster
// than replay frees disk space (PROTOCOL 8.5.c).
//
// A clone is a copy of another node by pg_basebackup. Under heavy writes, the WAL that arrives meanwhile could fill a
// disk on which the data itself would fit, and every attempt would fail. So:
//
//  1. While pg_basebackup runs, the newest segments are deleted (trimmed) if the rest of the data would not fit. Replay
//     cannot pass a gap, so all later ones go too.
//  2. A trimmed clone gets a marker file with the LSN at which the backup ends. It is not consistent before that.
//  3. While the marker is there, paceReceiver keeps streaming from filling the disk ahead of replay.

// cloneWAL trims the WAL that pg_basebackup streams.
type cloneWAL struct {
	dir  string // of the clone
	free func() (int64, error)

	mu        sync.Mutex
	remaining int64       // bytes of data still to come
	cut       string      // no segment from this one on is kept; see wal.Segments
	end       cluster.LSN // of the backup, once pg_basebackup has named it
}

// separateWALDir is where a clone puts its WAL: in POSTGRES_INITDB_WALDIR, unless that would be lost with the container.
func (o *Options) separateWALDir() string {
	dir := proc.Getenv(o.Env, "POSTGRES_INITDB_WALDIR")
	// Lost returns a reason if a path is on no volume.
	if !filepath.IsAbs(dir) || (o.Lost != nil && o.Lost(dir) != "") {
		return ""
	}
	return filepath.Clean(dir)
}

const spacePollInterval = 100 * time.Millisecond

// watch trims until ctx ends. The data may stall while WAL still arrives.
func (c *cloneWAL) watch(ctx context.Context) {
	for tick := time.Tick(spacePollInterval); ctx.Err() == nil; {
		c.mu.Lock()
		_ = c.trimLocked(true)
		c.mu.Unlock()
		select {
		case <-tick:
		case <-ctx.Done():
		}
	}
}

// makeRoom trims for so many bytes of data.
func (c *cloneWAL) makeRoom(remaining int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.remaining = remaining
	_ = c.trimLocked(true)
}

var endPointLine = regexp.MustCompile(`write-ahead log end point: ([0-9A-F]+/[0-9A-F]+)`)

func (c *cloneWAL) readLine(line string) {
	if m := endPointLine.FindStringSubmatch(line); m != nil {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.end = parseLSN(m[1])
	}
}

// trimLocked is best effort: if it frees nothing, the clone fails for lack of space.
func (c *cloneWAL) trimLocked(streaming bool) (err error) {
	free, err := c.free()
	if err != nil {
		return err
	}
	lacking := c.remaining + cloneReserve - free
	hasTrimmed := c.cut != "" // all later segments are then useless, whatever the free space
	mustBegin := streaming && lacking > 0
	if !hasTrimmed && !mustBegin {
		return nil
	}
	dir := filepath.Join(c.dir, "pg_wal")
	files, err := wal.Segments(dir)
	if err != nil {
		return err
	}
	if streaming && len(files) > 0 {
		files = files[:len(files)-1] // it is being written
	}
	// The segment of the backup's checkpoint and the next one always stay.
	c.cut = wal.ChooseCut(files, c.cut, wal.BackupCheckpointFile(c.dir), lacking)
	for _, f := range files {
		if c.cut != "" && f.Position >= c.cut {
			err = errors.Join(err, os.Remove(filepath.Join(dir, f.Name)))
			_ = os.Remove(filepath.Join(dir, "archive_status", f.Name+".done"))
		}
	}
	return err
}

// finish removes the last segments of a clone that was trimmed, and records how much WAL it needs.
func (c *cloneWAL) finish() (trimmed bool, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.cut == "" {
		return false, nil
	}
	if c.end == 0 {
		return true, errors.New("pg_basebackup has not said where the backup ends")
	}
	c.remaining = 0
	if err := c.trimLocked(false); err != nil {
		return true, err
	}
	return true, durable.WriteFile(filepath.Join(c.dir, "pg_wal", wal.NeedsFile), []byte(c.end.String()))
}

// catchUpQuiet is how long a clone must stream without being held back to count as caught up.
const catchUpQuiet = 5 * time.Minute

// paceReceiver ends the WAL receiver of a trimmed clone whenever it has taken half of the free space. Postgres starts
// the next one when it has replayed what it has. A receiver whose socket is never empty may end only on a full disk.
func (p *Postgres) paceReceiver(s *server) {
	marker := filepath.Join(p.opt.DataDir, "pg_wal", wal.NeedsFile)
	if !fsinfo.HasEntry(marker) {
		return
	}
	var most int64 // the most free space since the receiver was last ended
	heldBackAt := time.Now()
	tick := time.Tick(spacePollInterval)
	for !s.ready() || time.Since(heldBackAt) < catchUpQuiet {
		select {
		case <-s.child.Done():
			return
		case <-tick:
		}
		free, err := freeSpace([]string{filepath.Dir(marker)})
		most = max(most, free)
		if err != nil || free >= most/2 {
			continue
		}
		most = free
		heldBackAt = time.Now()
		p.endReceivers(s)
	}
	_ = os.Remove(marker)
}

func (p *Postgres) endReceivers(s *server) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	receivers := procfs.NewTerminator(s.child.Pid(), func(title string) bool { return procfs.Classify(title) == procfs.KindReceiver })
	defer receivers.Close()
	if receivers.Add() == nil {
		_ = receivers.WaitSignalled(ctx) // other children may not show their titles in time
	}
	if receivers.Ended > 0 {
		p.opt.Log.Info("streaming waits for replay, to leave it disk space")
	}
}
