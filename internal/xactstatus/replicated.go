// SPDX-License-Identifier: Apache-2.0

package xactstatus

import (
	"context"
	"errors"
	"fmt"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/upstream"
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

// Positions returns how far the primary has flushed its WAL, and how far commits need not wait any more.
func (r Replication) Positions(ctx context.Context) (flushed, replicated cluster.LSN, err error) {
	if r.Ask == nil {
		return 0, 0, errors.New("this node runs no Postgres")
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
