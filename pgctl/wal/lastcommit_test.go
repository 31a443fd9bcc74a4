// SPDX-License-Identifier: Apache-2.0

package wal

import (
	"encoding/binary"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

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
