// SPDX-License-Identifier: Apache-2.0

package transport

import (
	"context"
	"errors"
	"net"
	"time"

	"golang.org/x/sys/unix"
)

// divert gives an accepted connection to the function that Options.Divert has for its first byte, and reports whether there is one.
func (t *Transport) divert(raw *net.TCPConn) bool {
	if len(t.opts.Divert) == 0 {
		return false
	}
	defer context.AfterFunc(t.ctx, func() { _ = raw.Close() })()
	first, arrived := peek(raw, handshakeTimeout+t.opts.Doubt())
	take := t.opts.Divert[first]
	if !arrived || take == nil { // the handshake has its own timeout, and reports the failure
		return false
	}
	t.preAuth.Remove(raw)
	if _, err := raw.Read(make([]byte, 1)); err == nil {
		take(raw)
	}
	_ = raw.Close()
	return true
}

// peek waits for the first byte of a connection, and leaves it unread.
func peek(c *net.TCPConn, limit time.Duration) (first byte, arrived bool) {
	sys, err := c.SyscallConn()
	if err != nil {
		return 0, false
	}
	_ = c.SetReadDeadline(time.Now().Add(limit))
	var b [1]byte
	_ = sys.Read(func(fd uintptr) (done bool) {
		n, _, err := unix.Recvfrom(int(fd), b[:], unix.MSG_PEEK)
		arrived = n == 1
		return !errors.Is(err, unix.EAGAIN)
	})
	_ = c.SetReadDeadline(time.Time{})
	return b[0], arrived
}
