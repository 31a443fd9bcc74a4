// SPDX-License-Identifier: Apache-2.0

package wal

import (
	"context"
	"encoding/binary"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// The records that end or prepare a transaction carry the time by the primary's clock. This file uses them to go from a
// time to a place in the WAL, as for point-in-time recovery, and from a place to the time of the last commit before it.

// The records that end a transaction: commits and aborts, also of prepared ones. Their data begins with the timestamp.
const (
	rmgrTransaction    = 1
	infoXactOpMask     = 0x70
	infoCommit         = 0x00
	infoPrepare        = 0x10
	infoAbort          = 0x20
	infoCommitPrepared = 0x30
	infoAbortPrepared  = 0x40
)

// postgresEpoch is the year 2000, from which Postgres counts microseconds.
const postgresEpoch = 946_684_800_000_000

// xactEndTime returns the timestamp of a commit or abort record, and false for other records of the transaction
// resource manager.
func xactEndTime(info byte, body []byte) (time.Time, bool) {
	data := mainData(body)
	switch info & infoXactOpMask {
	case infoCommit, infoAbort, infoCommitPrepared, infoAbortPrepared:
		if len(data) >= 8 {
			return timestamp(data), true
		}
	}
	return time.Time{}, false
}

// isPreparedBy reports whether a record is a PREPARE TRANSACTION from no later than moment.
func isPreparedBy(info byte, body []byte, moment time.Time) bool {
	const preparedAt = 16 // after the magic number, the length, the XID and the database
	data := mainData(body)
	return info&infoXactOpMask == infoPrepare && len(data) >= preparedAt+8 && !timestamp(data[preparedAt:]).After(moment)
}

func timestamp(data []byte) time.Time {
	return time.UnixMicro(postgresEpoch + int64(binary.LittleEndian.Uint64(data))) //nolint:gosec // Postgres wrote a signed number
}

// LastCommit is the time of the last commit that ends at or before p.Limit; zero: the WAL in p.Dir has none. It reads
// the segments from the newest to the oldest.
func LastCommit(ctx context.Context, p EndParams) (last time.Time, err error) {
	oldest, err := Oldest(p.Dir, p.SegmentSize)
	if err != nil {
		return last, err
	}
	size := cluster.LSN(p.SegmentSize)
	for end := p.Limit - p.Limit%size + size; end > oldest && last.IsZero() && err == nil; end -= size {
		if err := ctx.Err(); err != nil {
			return last, err
		}
		p.Start = end - size
		err = eachRecord(p, rmgrTransaction, func(r *reader, rec record) bool {
			kind := r.head[16] & infoXactOpMask
			if at, ok := xactEndTime(r.head[16], r.body); ok && rec.next <= p.Limit && (kind == infoCommit || kind == infoCommitPrepared) {
				last = at
			}
			return rec.next < p.Limit
		})
	}
	return last, err
}
