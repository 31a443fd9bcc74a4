// SPDX-License-Identifier: Apache-2.0

package progress

import (
	"fmt"
	"math"
	"time"

	"github.com/pgquorum/pgquorum/internal/bytesize"
)

const (
	smoothing   = 10 * time.Second // a sample of this age has 1/e of its weight
	minMeasured = time.Second      // a shorter time says little about the rate
	maxEstimate = 100 * time.Hour  // more means that the copy has all but stopped
)

// meter measures a smoothed rate. Its zero value is ready.
type meter struct {
	began, at      time.Time // of the first and the last sample
	done           int64
	bytes, seconds float64 // sums in which old samples fade
}

// observe adds a sample. The measurement begins with the first bytes, because a checkpoint may precede them, and again
// if the copy starts over.
func (m *meter) observe(now time.Time, done int64) {
	if m.done == 0 || done < m.done || now.Before(m.at) {
		*m = meter{began: now, at: now, done: done}
		return
	}
	elapsed := now.Sub(m.at).Seconds()
	fade := math.Exp(-elapsed / smoothing.Seconds())
	m.bytes, m.seconds = m.bytes*fade+float64(done-m.done), m.seconds*fade+elapsed
	m.at, m.done = now, done
}

// note describes the last sample. A total that is zero, or was an estimate and has been passed, is left out.
func (m *meter) note(total int64) string {
	text := bytesize.Format(m.done)
	if total > 0 && m.done <= total {
		text = bytesize.Part(m.done, total)
	}
	if m.at.Sub(m.began) < minMeasured {
		return text
	}
	rate := m.bytes / m.seconds
	text += ", " + bytesize.Format(int64(math.Round(rate))) + "/s"
	if left := float64(total-m.done) / rate; m.done < total && left < maxEstimate.Seconds() {
		text += ", " + formatSeconds(int(math.Ceil(left))) + " left"
	}
	return text
}

func formatSeconds(s int) string {
	minutes := (s + 30) / 60
	switch {
	case s < 100:
		return fmt.Sprintf("%d s", s)
	case minutes < 60:
		return fmt.Sprintf("%d min", minutes)
	}
	return fmt.Sprintf("%d h %d min", minutes/60, minutes%60)
}
