// SPDX-License-Identifier: Apache-2.0

package upstream

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strconv"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/procfs"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// An election compares the standbys by the end of their WAL, so a node that reports too much or too little can lose
// commits. Postgres has no function for that end: pg_last_wal_receive_lsn() has no timeline, and received_tli advances
// before any byte has arrived. So the records are read from the files, after the "fence", which has ended the WAL
// receiver and lets no other connect.

// QueryFunc runs a statement with the local Postgres and returns its rows; NULL is "".
type QueryFunc func(ctx context.Context, sql string) ([][]string, error)

// queryTimeout limits a query while a fence waits for its result.
const queryTimeout = 200 * time.Millisecond

// Position reads the position of a running standby after its fence: the end of the last complete WAL record on disk
// (5.2.d). It depends on the bytes in the files alone, never on received_tli. The replay position only says where to
// begin reading; without it that is the redo point of the control file. WAL receivers flush what they have received
// before they exit, so after a fence everything in the files is durable.
//
// replay is the point that replay had reached before; zero when it is not known.
func Position(ctx context.Context, pgdata string, postmaster int, ask QueryFunc) (end wal.EndResult, replay cluster.LSN, err error) {
	replay, opened, err := replayPosition(ctx, postmaster, ask)
	if err == nil && replay != 0 {
		end, err = endFromReplay(pgdata, replay, opened)
	} else {
		end, _, err = wal.EndOfDirectory(pgdata)
	}
	if err != nil {
		return end, replay, fmt.Errorf("read position: %w", err)
	}
	return end, replay, nil
}

// endFromReplay reads the WAL from the point that replay has reached, on the timeline of the file that replay has open.
func endFromReplay(pgdata string, replay cluster.LSN, opened cluster.Timeline) (wal.EndResult, error) {
	c, err := wal.ReadControl(pgdata)
	if err != nil {
		return wal.EndResult{}, err
	}
	dir := filepath.Join(pgdata, "pg_wal")
	newest, err := wal.NewestTimeline(dir, max(c.Timeline(), opened), 0)
	if err != nil {
		return wal.EndResult{}, err
	}
	history, err := wal.ReadHistory(dir, newest)
	if errors.Is(err, fs.ErrNotExist) { // so no WAL of it can be here yet
		newest = max(c.Timeline(), opened)
		history, err = wal.ReadHistory(dir, newest)
	}
	if err != nil {
		return wal.EndResult{}, err
	}
	e := wal.EndParams{Dir: dir, Timeline: newest, History: history, SegmentSize: c.WALSegmentSize, SystemID: c.SystemID, Start: replay}
	if opened != 0 && opened <= newest {
		// The replayed WAL is on the timeline of the file that replay has open, or on an ancestor if the point is
		// before the fork.
		var own cluster.History
		for _, h := range history {
			if h.Timeline < opened {
				own = append(own, h)
			}
		}
		e.StartIn = wal.TimelineAt(opened, own, replay)
	}
	res, err := wal.End(e)
	// No record can be shown to begin at the replay position, so the walk starts over at the redo point.
	if errors.Is(err, wal.ErrStart) {
		res, _, err = wal.EndOfDirectory(pgdata)
	}
	return res, err
}

// replayPosition returns the point that replay has reached, and the timeline of the file that the startup process has
// open.
func replayPosition(ctx context.Context, postmaster int, ask QueryFunc) (cluster.LSN, cluster.Timeline, error) {
	if ask == nil {
		return 0, 0, nil
	}
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	row, err := firstRow(ctx, ask, "select pg_last_wal_replay_lsn()")
	if err != nil || len(row) == 0 || row[0] == "" {
		return 0, 0, err
	}
	lsn, err := cluster.ParseLSN(row[0])
	if err != nil {
		return 0, 0, err
	}
	var opened uint64
	_, err = procfs.NewReader().FirstChild(postmaster, func(title string) bool {
		segment, found := procfs.RecoveringSegment(title)
		if found {
			opened, _ = strconv.ParseUint(segment[:8], 16, 32)
		}
		return found
	})
	return lsn, cluster.Timeline(opened), err
}

// firstRow returns the first row; nil when there is none.
func firstRow(ctx context.Context, ask QueryFunc, sql string) ([]string, error) {
	rows, err := ask(ctx, sql)
	if err != nil || len(rows) == 0 {
		return nil, err
	}
	return rows[0], nil
}
