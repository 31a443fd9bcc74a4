// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"net"
	"time"
)

// The server chooses the authentication method, so the gateway has to connect to it before it asks a client for its
// password. Clients that never answer could so use up max_connections. Their number and their time are limited here.

// maxPreAuth limits how many unauthenticated clients may hold a server connection.
const maxPreAuth = 32

// preAuthSlot is an unauthenticated client's hold on a server connection. Close drops only the server connection: a
// client that then authenticates gets a new one.
type preAuthSlot struct {
	net.Conn // the client's
	release  func()
}

func (p *preAuthSlot) Close() error { p.release(); return nil }

// limitPreAuth bounds how long, and how many, clients hold a server connection while their password is awaited
// (PROTOCOL 16.14).
func (g *Gateway) limitPreAuth(client net.Conn, s *proxyConn) (answered func()) {
	server := s.server
	p := &preAuthSlot{client, func() {
		_ = server.Close()
		g.unregister(s)
	}}
	g.preStartup.Add(client)
	g.preAuth.Add(p)
	late := time.AfterFunc(min(g.opt.Wait/2, maxPreAuthHold), p.release) // shorter than the wait of queued clients
	return func() {
		late.Stop()
		g.preAuth.Remove(p)
		g.preStartup.Remove(client)
	}
}

// maxPreAuthHold is how long a client that has not authenticated may hold a server connection (PROTOCOL 16.14).
const maxPreAuthHold = 5 * time.Second
