// SPDX-License-Identifier: Apache-2.0

package xactstatus

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/replication/upstream"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// A client that has lost its connection during COMMIT may ask whether the transaction committed. pg_xact_status alone
// cannot say: if a failover has lost the transaction's WAL, its XID is used again. So the transaction has written a
// logical message with random text, and its ID is that text, the LSN at which the message ends, and the XID.
//
//  1. If the primary's WAL has something else at that LSN, the transaction is lost, and so not committed.
//  2. If the message is there, the XID is still the transaction's own, and pg_xact_status decides.
//  3. "Committed" is answered only once enough standbys have the commit for it to survive a failover (PROTOCOL 17.3).

// Params give access to the primary.
type Params struct {
	// Ask runs a query on the local server.
	Ask upstream.QueryFunc
	// Find searches the WAL of the server's current timeline for a logical message.
	Find func(t cluster.Timeline, end cluster.LSN, text string) (wal.Found, error)
	// Barrier returns once all earlier WAL has reached as many standbys as a synchronous commit waits for.
	Barrier func(context.Context) error
}

// Why the outcome is unknown. Unauthenticated clients may see these strings.
const (
	reasonInProgress    = "the transaction may still be running: ask again"
	reasonWALRemoved    = "the WAL of that transaction is no longer retained: ask sooner next time"
	reasonTooOld        = "the transaction is too old: Postgres no longer has its commit status"
	reasonNotReplicated = "it is committed on the primary, but not yet on enough other nodes: ask again"
)

func known(committed bool) cluster.XactStatus {
	return cluster.XactStatus{Known: true, Committed: committed}
}

// Lookup returns the outcome of a transaction. Postgres must be the primary, and the answer is valid only if it still
// serves clients afterwards.
func Lookup(ctx context.Context, p Params, id cluster.TransactionID) (cluster.XactStatus, error) {
	found, why, err := p.findMessage(ctx, id)
	switch {
	case err != nil:
		return cluster.XactStatus{}, fmt.Errorf("find the transaction in WAL: %w", err)
	case found == wal.FoundOther:
		return known(false), nil
	case found != wal.FoundMessage:
		return cluster.XactStatus{Why: why}, nil
	}
	row, err := p.queryRow(ctx, "select pg_xact_status('"+strconv.FormatUint(id.XID, 10)+"')", 1)
	if err != nil {
		return cluster.XactStatus{}, fmt.Errorf("query the transaction status: %w", err)
	}
	switch row[0] {
	case "committed":
		// A commit whose wait for synchronous replication was cancelled or terminated shows as committed too.
		if err := p.Barrier(ctx); err != nil {
			return cluster.XactStatus{Why: reasonNotReplicated}, nil //nolint:nilerr // the reason is the answer
		}
		return known(true), nil
	case "aborted":
		return known(false), nil
	case "":
		return cluster.XactStatus{Why: reasonTooOld}, nil
	}
	return cluster.XactStatus{Why: reasonInProgress}, nil
}

// findMessage searches for the transaction's logical message. why explains wal.FoundNothing.
func (p Params) findMessage(ctx context.Context, id cluster.TransactionID) (found wal.Found, why string, err error) {
	row, err := p.queryRow(ctx, "select left(pg_walfile_name(pg_current_wal_insert_lsn()), 8), pg_current_wal_flush_lsn(), pg_current_wal_insert_lsn()", 3)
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
		return wal.FoundOther, "", nil // beyond the insert LSN, so it belongs to another history
	case id.End > flushed:
		return wal.FoundNothing, reasonInProgress, nil
	}
	found, err = p.Find(cluster.Timeline(t), id.End, id.Text)
	return found, reasonWALRemoved, err
}

func (p Params) queryRow(ctx context.Context, sql string, columns int) ([]string, error) {
	rows, err := p.Ask(ctx, sql)
	if err != nil {
		return nil, err
	}
	if len(rows) != 1 || len(rows[0]) != columns {
		return nil, errors.New("no row")
	}
	return rows[0], nil
}
