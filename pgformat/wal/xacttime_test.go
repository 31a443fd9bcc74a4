// SPDX-License-Identifier: Apache-2.0

package wal

import (
	"encoding/binary"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// TestFindTargetTime: the transactions of a file are found, also long ones, and also if the file begins with a record
// that a crash has torn.
func TestFindTargetTime(t *testing.T) {
	const file = 1 << 20
	noon := time.Date(2026, 12, 28, 12, 0, 0, 0, time.UTC)
	l := newLog(t)
	end := func(info byte, after time.Duration, size int) cluster.LSN {
		body := binary.LittleEndian.AppendUint32([]byte{blockDataLong}, uint32(8+size))
		body = binary.LittleEndian.AppendUint64(body, uint64(noon.Add(after).UnixMicro()-postgresEpoch))
		return l.put(rmgrTransaction, info, append(body, make([]byte, size)...))
	}
	for len(l.buf) < file-pageSize {
		l.record(1000, 0)
	}
	l.record(file-4000-len(l.buf), 0)
	l.record(4000+2*pageSize, 0)
	l.buf, l.prev = l.buf[:file+pageSize], cluster.LSN(binary.LittleEndian.Uint64(l.buf[file-4000+8:]))
	l.pageHeader(0)
	l.buf[file+pageSize+2] |= flagOverwrite
	first := end(infoCommit, 0, 0)
	long := end(infoCommitPrepared, time.Second, 3*pageSize)
	aborted := l.record(1000, 0)
	last := end(infoAbort, 2*time.Second, 0)
	l.write(t)
	for after, want := range map[time.Duration][2]cluster.LSN{0: {first, first}, time.Second: {long, aborted}, time.Hour: {last, 0}} {
		if last, later, err := findTargetTime(l.params(l.base+file), noon.Add(after)); err != nil || [2]cluster.LSN{last, later} != want {
			t.Errorf("%s after noon: %s and %s, want %s (%v)", after, last, later, want, err)
		}
	}
}

// TestLastCommit: it is found segments before the end of WAL, and neither an abort nor a commit after the limit counts.
func TestLastCommit(t *testing.T) {
	noon := time.Date(2026, 12, 28, 12, 0, 0, 0, time.UTC)
	l := newLog(t)
	end := func(info byte, after time.Duration) cluster.LSN {
		body := binary.LittleEndian.AppendUint32([]byte{blockDataLong}, 8)
		return l.put(rmgrTransaction, info, binary.LittleEndian.AppendUint64(body, uint64(noon.Add(after).UnixMicro()-postgresEpoch)))
	}
	none := l.record(100, 0)
	first := end(infoCommit, 0)
	end(infoCommitPrepared, time.Second)
	for len(l.buf) < 5<<19 {
		l.record(1000, 0)
	}
	aborted := end(infoAbort, 2*time.Second)
	last := end(infoCommit, 3*time.Second)
	l.write(t)
	for limit, want := range map[cluster.LSN]time.Time{none: {}, first: noon, aborted: noon.Add(time.Second), last: noon.Add(3 * time.Second)} {
		p := l.params(0)
		p.Limit = limit
		if got, err := LastCommit(t.Context(), p); err != nil || !got.Equal(want) {
			t.Errorf("up to %s: %s, want %s (%v)", limit, got, want, err)
		}
	}
}

// findTargetTime reads the records that begin in the segment at p.Start, up to the first commit or abort after moment,
// as recovery_target_time would. later is the start of that record, and last the end of the last commit, abort or
// PREPARE TRANSACTION by then; each is zero if the segment has none. p.Dir must have the same files as for Records.
func findTargetTime(p EndParams, moment time.Time) (last, later cluster.LSN, err error) {
	err = Records(p, func(r Record) bool {
		at, ends := r.TransactionEnd()
		switch {
		case ends && at.After(moment):
			later = r.Start
		case ends, r.PreparedBy(moment):
			last = r.End
		}
		return later == 0
	})
	return last, later, err
}
