// SPDX-License-Identifier: Apache-2.0

package node

import (
	"testing"
	"time"
)

func TestPeerClocks(t *testing.T) {
	at := time.Unix(1e9, 0)
	for name, c := range map[string]struct {
		sent        time.Time
		delay, want time.Duration
	}{
		"a slow link or a pause": {at, time.Hour, 0},
		"no time":                {time.UnixMilli(0), 0, 0},
		"slightly ahead":         {at.Add(maxClockLead), 0, 0},
		"far ahead":              {at.Add(time.Minute), time.Second, 59 * time.Second},
	} {
		var clocks peerClocks
		clocks.hear(2, c.sent.UnixMilli(), at.Add(c.delay), 0)
		clocks.hear(2, c.sent.UnixMilli(), at.Add(time.Hour), time.Second) // a late status disproves nothing
		if got := clocks.ahead(leadCounts); got[2] != c.want.Milliseconds() {
			t.Errorf("%s: %v", name, got)
		}
		if got := clocks.ahead(leadCounts + 1); got != nil {
			t.Errorf("%s, later: %v", name, got)
		}
	}
}
