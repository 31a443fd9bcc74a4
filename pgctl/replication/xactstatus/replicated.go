// SPDX-License-Identifier: Apache-2.0

package xactstatus

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/replication/upstream"
)

// If the wait for synchronous standbys is cancelled, PostgreSQL reports the commit as a success, although a failover
// could still lose it. A gateway that suspects this holds the answer back, and asks the primary's node until the
// standbys have all WAL that was flushed by then. This file provides the two positions for that.

// replicatedSQL applies the rule by which Postgres ends the wait of a commit. With "ANY k (...)", that is the k-th
// highest flush position of the standbys. pgquorum writes no other form of list, so any other confirms nothing.
const replicatedSQL = `SELECT flushed, coalesce(CASE WHEN list = '' THEN flushed ELSE (
		SELECT (array_agg(flush_lsn ORDER BY flush_lsn DESC NULLS LAST))[substring(list FROM '^ANY ([0-9]+) ')::int]
		FROM pg_stat_get_wal_senders() WHERE sync_state = 'quorum') END, '0/0')
	FROM pg_current_wal_flush_lsn() flushed, current_setting('synchronous_standby_names') list`

// Replication tells which commits of a primary are replicated. Unlike a commit that is made for the purpose, it neither
// waits nor needs a connection of its own (PROTOCOL 16.26).
type Replication struct {
	Ask   upstream.QueryFunc // nil: there is no server
	Async bool               // commits wait for no standby
}

var errNoServer = errors.New("this node runs no Postgres")

// Positions returns how far the primary has flushed its WAL, and how far commits need not wait any more.
func (r Replication) Positions(ctx context.Context) (flushed, replicated cluster.LSN, err error) {
	if r.Ask == nil {
		return 0, 0, errNoServer
	}
	row, err := Params{Ask: r.Ask}.queryRow(ctx, replicatedSQL, 2)
	if err != nil {
		return 0, 0, fmt.Errorf("query the synchronous standbys: %w", err)
	}
	if flushed, err = cluster.ParseLSN(row[0]); err != nil || r.Async {
		return flushed, flushed, err
	}
	replicated, err = cluster.ParseLSN(row[1])
	return flushed, replicated, err
}

// Waiters returns the PIDs of the backends that have committed locally, and wait for their standbys.
func (r Replication) Waiters(ctx context.Context) (pids []uint32, err error) {
	if r.Ask == nil {
		return nil, errNoServer
	}
	rows, err := r.Ask(ctx, "SELECT pid FROM pg_stat_get_activity(NULL) WHERE wait_event = 'SyncRep'")
	if err != nil {
		return nil, fmt.Errorf("query the commits that wait: %w", err)
	}
	for _, row := range rows {
		pid, err := strconv.ParseUint(row[0], 10, 32)
		if err != nil {
			return nil, fmt.Errorf("query the commits that wait: %w", err)
		}
		pids = append(pids, uint32(pid))
	}
	return pids, nil
}
