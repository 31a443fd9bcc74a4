// SPDX-License-Identifier: Apache-2.0

package poll

import (
	"testing"
	"testing/synctest"
	"time"
)

// TestPulse: a wait ends at a beat if it can, and never late.
func TestPulse(t *testing.T) {
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		beats      int
		wait, want time.Duration
	}{
		"no beats":              {0, 1000 * ms, 1000 * ms},
		"the last beat in time": {9, 1000 * ms, 800 * ms},
		"a beat just in time":   {9, 800 * ms, 800 * ms},
		"shorter than a beat":   {9, 100 * ms, 100 * ms},
		"the beats end":         {2, time.Hour, 800 * ms},
	} {
		synctest.Test(t, func(t *testing.T) {
			var p Pulse
			stopped := make(chan struct{})
			go func() {
				defer close(stopped)
				for range c.beats {
					p.Beat(400 * ms)
					<-time.After(400 * ms)
				}
				p.Beat(0)
			}()
			synctest.Wait()
			began := time.Now()
			if took := (<-p.After(c.wait)).Sub(began); took != c.want {
				t.Errorf("%s: a wait of %s took %s, want %s", name, c.wait, took, c.want)
			}
			<-stopped
		})
	}
}
