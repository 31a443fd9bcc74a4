// SPDX-License-Identifier: Apache-2.0

package xactstatus

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/committrace"
	"github.com/pgquorum/pgquorum/pgctl/replication/upstream"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// A gateway whose primary died during a COMMIT asks the next primary whether that transaction's commit record is in its
// WAL. Only flushed WAL may be searched, so this file first asks the server for its timeline and flush LSN. The
// timeline is the first eight digits of a segment's name.

// FindCommits searches a primary's WAL for a gateway's transactions. The findings count only if the node is
// still the serving primary afterwards: otherwise another history may have replaced the one that was read.
func FindCommits(ctx context.Context, ask upstream.QueryFunc, pgdata string, traces []committrace.Trace) ([]committrace.Finding, error) {
	row, err := Params{Ask: ask}.queryRow(ctx, "select left(pg_walfile_name(f), 8), f from pg_current_wal_flush_lsn() f", 2)
	if err != nil {
		return nil, fmt.Errorf("query the end of the WAL: %w", err)
	}
	t, err1 := strconv.ParseUint(row[0], 16, 32)
	flushed, err2 := cluster.ParseLSN(row[1])
	if err := errors.Join(err1, err2); err != nil {
		return nil, err
	}
	return wal.FindCommits(ctx, pgdata, cluster.Position{Timeline: cluster.Timeline(t), LSN: flushed}, traces)
}
