// SPDX-License-Identifier: Apache-2.0

package wal

import (
	"context"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// LastCommit is the time of the last commit that ends at or before p.Limit; zero: the WAL in p.Dir has none. It reads the segments from
// the newest to the oldest.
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
