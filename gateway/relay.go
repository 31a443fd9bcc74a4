// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"io"
	"time"

	"github.com/pgquorum/pgquorum/internal/rawconn"
)

// Copies a connection between a client and its server without parsing it, so that TLS and every authentication method
// work end to end. The server's first responses are counted, to guess when the login has ended and another may begin.

// forward sends a packet to the server, and reports whether that worked.
func (s *proxyConn) forward(packet []byte) bool {
	_, err := s.server.Write(packet)
	return err == nil
}

// relay copies bytes in both directions. admit gets the server's side first, and may end the connection.
//
// slot is this login's place among the limited number that may run at once.
func (s *proxyConn) relay(slot *loginSlot, admit func() bool) {
	client, server := rawconn.New(s.client), streamOf(s.server)
	s.duplex(func() { _ = pump(leasedWriter{server, s}, client, nil) }, func() {
		if admit() {
			_ = pump(leasedWriter{client, s}, server, slot.relayedResponse)
		}
	})
}

// duplex runs both directions until the server's side ends. A client's EOF is passed on after a short delay, because a
// server that got Terminate closes by itself. The side that closes first keeps the port in TIME_WAIT, and the
// gateway has one address for all clients.
func (s *proxyConn) duplex(toServer, toClient func()) {
	done, closed := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		toServer()
		select {
		case <-closed:
		case <-time.After(flushGrace):
		}
		_ = s.server.CloseWrite()
	}()
	toClient()
	close(closed)
	_ = s.client.CloseWrite()
	_ = s.client.SetReadDeadline(time.Now())
	_ = s.server.Close()
	<-done
}

// pump copies until EOF or an error, which it returns, and holds no buffer while it waits. It calls more, if set, after
// each chunk until more returns false.
func pump(to io.Writer, from stream, more func() bool) error {
	for {
		b, n, err := from.ReadBuffer()
		if err != nil {
			return err
		}
		_, err = to.Write(b[:n])
		b.Release()
		if more != nil && !more() {
			more = nil
		}
		if err != nil {
			return err
		}
	}
}
