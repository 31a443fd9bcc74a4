// SPDX-License-Identifier: Apache-2.0

package wal

import (
	"context"
	"fmt"

	"github.com/pgquorum/pgquorum/cluster"
)

// A major upgrade and its dry run have questions about a range of WAL, which are answered from the files, without a
// server. The upgraded data has none of the old WAL, so the consumer of a logical slot must have nothing left to read.
// And the replay of a CREATE TABLESPACE in a copy of the data would write to the original's directory.

// search reports whether a record that begins between two positions matches.
func search(ctx context.Context, pgdata string, from cluster.LSN, to cluster.Position, match func(Record) bool) (bool, error) {
	p, err := paramsOf(pgdata, to.Timeline)
	if err != nil || from >= to.LSN {
		return false, err
	}
	r := reader{dir: p.Dir, chain: newChain(p.Timeline, p.History), segmentSize: uint64(p.SegmentSize), system: p.SystemID, keepRmgr: anyRmgr}
	defer r.close()
	at, err := r.firstBoundary(from&^(pageSize-1), len(r.chain.timelines)-1)
	for rec := (record{}); err == nil && at < to.LSN; at, err = rec.next, ctx.Err() {
		if rec, err = r.read(at, rec.start, len(r.chain.timelines)-1); err != nil {
			break
		}
		// Bytes 17 and 16 of a record's header are its resource manager and its kind.
		if rec.start >= from && match(Record{rec.start, rec.next, rec.prev, r.head[17], r.head[16], r.body, r.format.Number}) {
			return true, nil
		}
	}
	if err != nil {
		return false, fmt.Errorf("read the wal after %s: %w", max(at, from), err)
	}
	return false, nil
}

// CreatesTablespace reports whether the WAL between two positions has a CREATE TABLESPACE.
func CreatesTablespace(ctx context.Context, pgdata string, from cluster.LSN, to cluster.Position) (bool, error) {
	return search(ctx, pgdata, from, to, func(r Record) bool { return r.rmgr == rmgrTablespace && r.info&infoMask == infoCreateTablespace })
}

// Decodable reports whether a logical slot of a database may get anything from the WAL between two positions.
func Decodable(ctx context.Context, pgdata string, database uint32, from cluster.LSN, to cluster.Position) (bool, error) {
	return search(ctx, pgdata, from, to, func(r Record) bool { return r.decodableIn(int(database)) })
}

// decodableIn reports whether the record can make logical decoding emit something: it is a message outside a
// transaction, a commit, or the rollback of a prepared transaction. PREPARE TRANSACTION is left out: the end of that
// transaction counts.
func (r Record) decodableIn(database int) bool {
	data := fields(mainData(r.body))
	switch op := r.info & infoXactOpMask; {
	case r.rmgr == rmgrMessage: // the database, and whether it is part of a transaction
		return data.number(4) == database && data.number(1) == 0
	case r.rmgr != rmgrTransaction, op != infoCommit && op != infoCommitPrepared && op != infoAbortPrepared:
		return false
	}
	data.take(8) // the timestamp; a record that then names no database may belong to any
	// Each call of number consumes a field: first the flags for the optional parts, then the database.
	return r.info&infoHasXinfo == 0 || data.number(4)&xinfoDatabase == 0 || data.number(4) == database
}
