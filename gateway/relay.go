// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"time"

	"github.com/pgquorum/pgquorum/internal/rawconn"
)

// relay copies bytes in both directions until the server's side ends. A client's EOF is passed on after a short delay,
// because a server that got Terminate closes by itself. The side that closes first keeps the port in TIME_WAIT, and the
// gateway has one address for all clients.
func (g *Gateway) relay(s *proxyConn) {
	client, server := rawconn.New(s.client), rawconn.New(s.server)
	done, closed := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		pump(server, client, nil)
		select {
		case <-closed:
		case <-time.After(flushGrace):
		}
		_ = s.server.CloseWrite()
	}()
	slot, answers := g.beginLogin(s), 0
	defer slot.finish()
	pump(client, server, func() bool {
		slot.serverResponded()
		if answers++; answers < loginResponses {
			return true
		}
		slot.finish()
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
func pump(to, from *rawconn.Conn, more func() bool) {
	for {
		b, n, err := from.ReadBuffer()
		if err != nil {
			return
		}
		_, err = to.Write(b[:n])
		b.Release()
		if more != nil && !more() {
			more = nil
		}
		if err != nil {
			return
		}
	}
}
