// SPDX-License-Identifier: Apache-2.0

package xactstatus

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/upstream"
	"github.com/pgquorum/pgquorum/pgctl/wal"
)

// Params are what an answer needs.
type Params struct {
	Ask upstream.Ask
	// Find looks for a message in the WAL of the timeline on which Postgres runs.
	Find func(t cluster.Timeline, end cluster.LSN, text string) (wal.Found, error)
	// Barrier returns when as many nodes hold what was written before as a commit waits for.
	Barrier func(context.Context) error
}

// The reasons why nobody knows. Strangers may read them.
const (
	running = "the transaction may still be running: ask again"
	gone    = "the WAL of that time is not kept any more: the answer has to be asked for earlier"
	old     = "Postgres has forgotten transactions of that time"
	alone   = "it is committed on the primary, but not yet on enough other nodes: ask again"
)

func known(committed bool) cluster.Fate { return cluster.Fate{Known: true, Committed: committed} }

// Of says what has become of a transaction. Postgres must be the primary. The answer counts only if it serves its clients afterwards.
func Of(ctx context.Context, p Params, id cluster.TransactionID) (cluster.Fate, error) {
	found, why, err := p.find(ctx, id)
	switch {
	case err != nil:
		return cluster.Fate{}, fmt.Errorf("look for a transaction: %w", err)
	case found == wal.FoundOther:
		return known(false), nil
	case found != wal.FoundMessage:
		return cluster.Fate{Why: why}, nil
	}
	row, err := p.row(ctx, "select pg_xact_status('"+strconv.FormatUint(id.XID, 10)+"')", 1)
	if err != nil {
		return cluster.Fate{}, fmt.Errorf("ask for the status of a transaction: %w", err)
	}
	switch row[0] {
	case "committed":
		// A session that was ended or cancelled while its commit waited for standbys shows as committed too.
		if err := p.Barrier(ctx); err != nil {
			return cluster.Fate{Why: alone}, nil //nolint:nilerr // the reason is the answer
		}
		return known(true), nil
	case "aborted":
		return known(false), nil
	case "":
		return cluster.Fate{Why: old}, nil
	}
	return cluster.Fate{Why: running}, nil
}

// find looks for the transaction's message. If nothing is found, it says why.
func (p Params) find(ctx context.Context, id cluster.TransactionID) (found wal.Found, why string, err error) {
	row, err := p.row(ctx, "select left(pg_walfile_name(pg_current_wal_insert_lsn()), 8), pg_current_wal_flush_lsn(), pg_current_wal_insert_lsn()", 3)
	if err != nil {
		return 0, "", err
	}
	t, err1 := strconv.ParseUint(row[0], 16, 32)
	flushed, err2 := cluster.ParseLSN(row[1])
	written, err3 := cluster.ParseLSN(row[2])
	if err := errors.Join(err1, err2, err3); err != nil {
		return 0, "", err
	}
	switch {
	case id.End > written:
		return wal.FoundOther, "", nil // the history has not come that far yet, so this was another one
	case id.End > flushed:
		return wal.FoundNothing, running, nil
	}
	found, err = p.Find(cluster.Timeline(t), id.End, id.Text)
	return found, gone, err
}

func (p Params) row(ctx context.Context, sql string, columns int) ([]string, error) {
	rows, err := p.Ask(ctx, sql)
	if err != nil {
		return nil, err
	}
	if len(rows) != 1 || len(rows[0]) != columns {
		return nil, errors.New("no row")
	}
	return rows[0], nil
}
