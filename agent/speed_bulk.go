// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// A bulk write is waited for if, at the rate of the last bulkRateWindow, a standby has it within bulkPatience (PROTOCOL 26.6).
const (
	bulkPatience   = time.Minute
	bulkRateWindow = 5 * time.Second
)

// bulkWrite follows WAL that was written much faster than it can be sent. A handover would roll that work back, so waiting for
// it costs less if the end is near.
type bulkWrite struct {
	end     cluster.LSN // of the WAL, when last cluster.SegmentBytes of it were on no standby
	flushed cluster.LSN // by the best standby

	windowAt   time.Duration
	windowFrom cluster.LSN // flushed, at that time
	rate       float64     // bytes a second, in the window before
}

// observe takes a poll of the serving primary.
func (b *bulkWrite) observe(now time.Duration, f *Facts) {
	b.flushed = 0
	for _, s := range f.Senders {
		b.flushed = max(b.flushed, s.Flush)
	}
	if b.flushed != 0 && f.Position.LSN >= b.flushed+cluster.SegmentBytes {
		b.end = f.Position.LSN
	}
	if elapsed := now - b.windowAt; elapsed >= bulkRateWindow {
		b.rate = (float64(b.flushed) - float64(b.windowFrom)) / elapsed.Seconds()
		b.windowAt, b.windowFrom = now, b.flushed
	}
}

// aboutToArrive reports whether there is a bulk write that a standby will soon have, at its present rate.
func (b *bulkWrite) aboutToArrive() bool {
	return b.flushed < b.end && float64(b.end-b.flushed) <= b.rate*bulkPatience.Seconds()
}
