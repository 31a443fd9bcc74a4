// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"errors"
	"io"
	"net"
	"sync"
	"syscall"
	"time"
)

// buffers are held only while data is in flight, so that an idle connection has none.
var buffers = sync.Pool{New: func() any { return new([32 << 10]byte) }}

// relay copies bytes in both directions until the server's side ends. A client's EOF is passed on after a short delay,
// because a server that got Terminate closes by itself. The side that closes first keeps the port in TIME_WAIT, and the
// gateway has one address for all clients.
func (g *Gateway) relay(s *proxyConn) {
	done, closed := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		pump(s.server, s.client, nil)
		select {
		case <-closed:
		case <-time.After(flushGrace):
		}
		_ = s.server.CloseWrite()
	}()
	answered := func() { g.handleClientEvent(LoginFinished{Client: s.id}) }
	late := time.AfterFunc(loginSlotTimeout, answered)
	answers := 0
	pump(s.client, s.server, func() bool {
		if answers++; answers < loginResponses {
			return true
		}
		if late.Stop() {
			answered()
		}
		return false
	})
	close(closed)
	_ = s.client.CloseWrite()
	_ = s.client.SetReadDeadline(time.Now())
	_ = s.server.Close()
	<-done
}

// pump copies until EOF or an error, and holds no buffer while it waits. It calls more, if set, after each chunk until
// more returns false.
func pump(to, from *net.TCPConn, more func() bool) {
	raw, err := from.SyscallConn()
	if err != nil {
		return
	}
	for {
		var b *[32 << 10]byte
		var n int
		var failed error
		err := raw.Read(func(fd uintptr) bool {
			b = buffers.Get().(*[32 << 10]byte)
			for {
				if n, failed = syscall.Read(int(fd), b[:]); !errors.Is(failed, syscall.EINTR) {
					break
				}
			}
			if errors.Is(failed, syscall.EAGAIN) {
				buffers.Put(b)
				return false
			}
			return true
		})
		if err != nil { // a deadline has passed, or the connection is closed
			return
		}
		if failed == nil && n == 0 {
			failed = io.EOF
		}
		if failed == nil {
			_, failed = to.Write(b[:n])
		}
		buffers.Put(b)
		if more != nil && !more() {
			more = nil
		}
		if failed != nil {
			return
		}
	}
}
