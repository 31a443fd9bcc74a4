// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"errors"
	"net"
	"os"
	"time"
)

// When a link without traffic is dead (PROTOCOL 16.2).
const (
	missedHeartbeats   = 3
	linkIdleTimeout    = missedHeartbeats * heartbeatInterval
	maxLinkIdleTimeout = 4 * linkIdleTimeout
	gapDecay           = 32                     // each read forgets this part of the longest gap
	ownStall           = 200 * time.Millisecond // a timeout that is noticed so late says nothing about the peer
)

// idleTimeoutReader fails a read when the peer has been silent for too long. A starved peer's heartbeats come late, and
// a new TLS handshake would only starve it more, so the timeout follows the longest recent gap.
type idleTimeoutReader struct {
	conn       net.Conn
	longestGap time.Duration
}

func (r *idleTimeoutReader) Read(b []byte) (int, error) {
	timeout := min(max(linkIdleTimeout, missedHeartbeats*r.longestGap), maxLinkIdleTimeout)
	for began := time.Now(); ; {
		deadline := time.Now().Add(timeout)
		if err := r.conn.SetReadDeadline(deadline); err != nil {
			return 0, err
		}
		n, err := r.conn.Read(b)
		if n == 0 && errors.Is(err, os.ErrDeadlineExceeded) && time.Since(deadline) > ownStall && timeout > heartbeatInterval {
			timeout /= 2 // a process that always runs late must still find a dead peer
			continue
		}
		r.longestGap = max(time.Since(began), r.longestGap-r.longestGap/gapDecay)
		return n, err
	}
}
