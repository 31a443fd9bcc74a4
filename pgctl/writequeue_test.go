// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"testing"
	"time"
)

func TestWriteQueue(t *testing.T) {
	var q writeQueue
	for _, reading := range []struct {
		name   string
		waited time.Duration
		writes uint64
		drains bool
	}{
		{"no evidence yet", time.Second, 5000, false},
		{"behind a checkpoint", 11 * time.Second, 6000, true},
		{"a new wait", time.Second, 9000, false},
		{"a hung disk", 10 * time.Second, 9000, false},
		{"a useless disk", 11 * time.Second, 9030, false},
		{"no statistics", 12 * time.Second, 0, false},
	} {
		if got := q.drains(reading.waited, reading.writes); got != reading.drains {
			t.Errorf("%s: drains is %t", reading.name, got)
		}
	}
}
