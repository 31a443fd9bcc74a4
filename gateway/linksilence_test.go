// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"errors"
	"net"
	"os"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// stallingConn notices its first timeout late, as a process that was paused does.
type stallingConn struct {
	net.Conn
	stall time.Duration
}

func (c *stallingConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if err != nil {
		time.Sleep(c.stall)
		c.stall = 0
	}
	return n, err
}

// TestLinkSilence: a peer that slows down gradually, and a pause of the reader, end no link. Silence does.
func TestLinkSilence(t *testing.T) {
	const s = time.Second
	for name, c := range map[string]struct {
		gaps      []time.Duration // before each heartbeat
		stall     time.Duration
		deadAfter time.Duration // the last one
	}{
		"steady":      {gaps: []time.Duration{s / 2, s / 2}, deadAfter: linkIdleTimeout},
		"starved":     {gaps: []time.Duration{s, 2 * s, 5 * s}, deadAfter: maxLinkIdleTimeout},
		"recovered":   {gaps: append([]time.Duration{s, 2 * s}, slices.Repeat([]time.Duration{s / 2}, 50)...), deadAfter: linkIdleTimeout},
		"paused here": {gaps: []time.Duration{3 * s}, stall: 2 * s, deadAfter: maxLinkIdleTimeout},
	} {
		synctest.Test(t, func(t *testing.T) {
			ours, theirs := net.Pipe()
			defer ours.Close()
			go func() {
				for _, gap := range c.gaps {
					time.Sleep(gap)
					_, _ = theirs.Write([]byte{'\n'})
				}
			}()
			r, b := idleTimeoutReader{conn: &stallingConn{ours, c.stall}}, make([]byte, 1)
			for i := range c.gaps {
				if _, err := r.Read(b); err != nil {
					t.Fatalf("%s: heartbeat %d: %v", name, i+1, err)
				}
			}
			last := time.Now()
			if _, err := r.Read(b); !errors.Is(err, os.ErrDeadlineExceeded) || time.Since(last) != c.deadAfter {
				t.Errorf("%s: %v after %s of silence", name, err, time.Since(last))
			}
		})
	}
}
