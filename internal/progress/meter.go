// SPDX-License-Identifier: Apache-2.0

package progress

import (
	"fmt"
	"math"
	"time"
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
	text := Size(m.done)
	if total > 0 && m.done <= total {
		u := unitFor(float64(total))
		text = u.number(m.done) + " of " + Size(total)
	}
	if m.at.Sub(m.began) < minMeasured {
		return text
	}
	rate := m.bytes / m.seconds
	text += ", " + formatRate(rate)
	if left := float64(total-m.done) / rate; m.done < total && left < maxEstimate.Seconds() {
		text += ", " + formatSeconds(int(math.Ceil(left))) + " left"
	}
	return text
}

// unit is a power of 1024, as in the settings of Postgres.
type unit struct {
	name     string
	bytes    float64
	decimals int
}

func unitFor(bytes float64) unit {
	switch {
	case bytes >= 1<<40:
		return unit{"TB", 1 << 40, 2}
	case bytes >= 1<<30:
		return unit{"GB", 1 << 30, 1}
	case bytes >= 1<<20:
		return unit{"MB", 1 << 20, 0}
	}
	return unit{"kB", 1 << 10, 0}
}

func (u unit) number(bytes int64) string {
	scale := math.Pow10(u.decimals)
	return fmt.Sprintf("%.*f", u.decimals, math.Floor(float64(bytes)/u.bytes*scale)/scale)
}

// Size formats a number of bytes, rounded down: 321 MB, 1.5 GB.
func Size(bytes int64) string {
	u := unitFor(float64(bytes))
	return u.number(bytes) + " " + u.name
}

func formatRate(rate float64) string {
	u := unitFor(rate)
	if rate < 9.95*u.bytes {
		return fmt.Sprintf("%.1f %s/s", rate/u.bytes, u.name)
	}
	return fmt.Sprintf("%.0f %s/s", rate/u.bytes, u.name)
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
