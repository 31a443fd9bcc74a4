// SPDX-License-Identifier: Apache-2.0

package proc

import (
	"syscall"

	"golang.org/x/sys/unix"
)

// PeerClosed reports whether the peer has closed a unix socket. It neither reads nor blocks.
func PeerClosed(c any) (closed bool) {
	socket, ok := c.(syscall.Conn)
	if !ok {
		return false
	}
	raw, err := socket.SyscallConn()
	if err == nil {
		_ = raw.Control(func(fd uintptr) { // if it fails, so does whatever is done with the socket next
			state := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLRDHUP}}
			n, _ := unix.Poll(state, 0)
			closed = n > 0
		})
	}
	return closed
}
