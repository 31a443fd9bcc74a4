// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/pgquorum/pgquorum/gateway/pgsession"
	"github.com/pgquorum/pgquorum/pgformat/clientauth"
)

// Takes a client from its first byte to one of two paths:
//
//   - A "kept" session is parsed, and stays connected when the primary changes. session.go serves it.
//   - A "relayed" connection is copied byte for byte, and ends with its server.
//
// The choice depends on the port, on what the nodes allow, and on whether the client asks for encryption. A client for
// which there is no server, as during a failover, waits for one before it gets an error.

const (
	startupTimeout    = time.Minute           // for the startup packet, like authentication_timeout
	serverDialTimeout = time.Second           // to connect to Postgres
	leftCheckInterval = time.Second           // between checks whether a waiting client has left
	flushGrace        = 50 * time.Millisecond // to deliver pending responses when a connection ends
	retryDelay        = 20 * time.Millisecond // before an unreachable server is dialled again
	minCountedWait    = 5 * time.Millisecond  // a shorter wait is not counted

	loginResponses = 5 // server responses in a login with TLS and a password

	minStartupPacket = 8       // bytes
	maxStartupPacket = 1 << 14 // above Postgres' limit: a direct TLS record may be this long
	tlsHeader        = 5
)

// Reasons for rejecting a client. They are metric labels in package api.
const (
	reasonNoPrimary   = "no primary"
	reasonUnreachable = "unreachable"
	reasonTooMany     = "too many"
	reasonBlocked     = "shut"
)

// noServerMessage tells a client why it is rejected. It has not logged in, so details stay in the log.
func (g *Gateway) noServerMessage(ctx context.Context, why string) string {
	if ctx.Err() != nil { // the wait was cut short
		return msgShuttingDown
	}
	switch why {
	case reasonBlocked:
		why += ", because of the nodes' pg_hba.conf or an old release: see the gateway's log"
	case reasonNoPrimary:
		why = g.withAdvice(ctx, why)
	}
	return g.foundNoServer(why)
}

func (g *Gateway) foundNoServer(why string) string {
	return "the gateway found no server within " + g.Wait().String() + ": " + why
}

func (g *Gateway) withAdvice(ctx context.Context, message string) string {
	if g.opt.Advice == nil {
		return message
	}
	return strings.TrimSuffix(message+": "+g.opt.Advice(ctx), ": ")
}

// keepAlive detects dead servers, and dead clients unless Postgres has settings for that.
var keepAlive = net.KeepAliveConfig{Enable: true, Idle: 30 * time.Second, Interval: 10 * time.Second, Count: 3}

// maxOpenFiles returns the process's limit on file descriptors.
func maxOpenFiles() uint64 {
	var files syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &files); err != nil {
		return 1024
	}
	return files.Cur
}

// connectionLimits splits the file descriptors between clients before and after their startup packet. The latter take
// two each.
func connectionLimits(files uint64) (preStartup, established int) {
	const (
		others = 100     // reserved for other uses
		most   = 1 << 12 // each may hold maxStartupPacket bytes
	)
	n := int(min(files, 1<<20))
	preStartup = min(n/10, most)
	return preStartup, max(1, (n-preStartup-others)/2)
}

// acceptRetryDelay is the delay after a failed Accept, such as EMFILE.
const acceptRetryDelay = 20 * time.Millisecond

func (g *Gateway) accept(ctx context.Context, ln net.Listener, d PortKind, running *sync.WaitGroup) error {
	for {
		c, err := ln.Accept()
		switch {
		case errors.Is(err, net.ErrClosed):
			return fmt.Errorf("listen for clients: %w", err)
		case err != nil:
			g.opt.Log.Warn("could not accept a client connection", "err", err)
			time.Sleep(acceptRetryDelay)
			continue
		}
		running.Go(func() { g.serveClient(ctx, c.(*net.TCPConn), d) })
	}
}

// serveClient handles one client connection from its first byte to its end. Its frame stays on the stack of a relayed
// connection, which shrinks to 4 kB only while the frames are small.
func (g *Gateway) serveClient(ctx context.Context, client *net.TCPConn, d PortKind) {
	defer func() { _ = client.Close() }()
	socket := g.clientSockets.add(client)
	defer g.clientSockets.remove(socket)
	s, first := g.routeClient(ctx, client, d)
	if s == nil {
		return
	}
	defer g.unregister(s)
	defer func() { _ = s.server.Close() }()
	defer context.AfterFunc(ctx, s.interrupt)()
	slot := g.beginLogin(s) // its place among the few logins that may run at once
	defer slot.finish()
	// If pg_hba.conf is to be applied to the client's own address, the first packets have to be read before the relay.
	if h := g.hbaCheckOf(s); (h == nil && s.forward(first)) || (h != nil && h.negotiate(ctx, first, slot)) {
		// screenLogin asks the node whether what the server has sent so far may reach the client.
		s.relay(slot, func() bool { return g.screenLogin(ctx, s, slot) })
	}
}

// routeClient returns the connection to relay, and the client's first packet. It returns nil once it has rejected the
// client, or served it as a kept session.
func (g *Gateway) routeClient(ctx context.Context, client *net.TCPConn, d PortKind) (s *proxyConn, first []byte) {
	first = g.readStartupPacket(ctx, client)
	if first == nil {
		return nil, nil // a TCP health check costs the server nothing
	}
	if g.opt.TLSOnly {
		if first = g.requireTLS(ctx, client, first); first == nil {
			return nil, nil
		}
	}
	until := time.Now().Add(g.Wait())
	if g.keepsClient(ctx, client, d, first, until) {
		g.serveSession(ctx, client, d, first)
		return nil, nil
	}
	// The client joins the queue of its port for a server.
	s = g.register(client, ClientArrived{Door: d})
	if s == nil {
		g.countRejection(d, reasonTooMany)
		g.refuse(ctx, client, first, codeTooManyConnections, "the gateway has too many clients")
		return nil, nil
	}
	// Some drivers disconnect at once after a CancelRequest, which must still be delivered.
	s.outlivesClient = binary.BigEndian.Uint32(first[4:]) == pgsession.CancelRequest
	if why := g.acquireServer(ctx, s, d, until); why != "" {
		g.unregister(s) // before the client is told: it may be slow, and others wait for its slot
		s.closeServer()
		if ctx.Err() == nil {
			g.countRejection(d, why)
			g.refuse(ctx, client, first, codeCannotConnectNow, g.noServerMessage(ctx, why))
		}
		return nil, nil
	}
	return s, first
}

// readStartupPacket reads exactly the client's first packet, or returns nil if it is invalid. No server is dialled
// before it is complete, so a slow client cannot hold a login slot.
func (g *Gateway) readStartupPacket(ctx context.Context, client *net.TCPConn) []byte {
	g.preStartup.Add(client)
	defer g.preStartup.Remove(client)
	defer context.AfterFunc(ctx, func() { _ = client.Close() })()
	_ = client.SetReadDeadline(time.Now().Add(startupTimeout))
	head := make([]byte, minStartupPacket)
	if _, err := io.ReadFull(client, head); err != nil {
		return nil
	}
	n := int(binary.BigEndian.Uint32(head))
	if head[0] == pgsession.DirectTLS { // a TLS record, whose header has the length elsewhere
		n = tlsHeader + int(binary.BigEndian.Uint16(head[3:]))
	}
	if n < minStartupPacket || n > maxStartupPacket {
		return nil
	}
	first := append(make([]byte, 0, n), head...)[:n]
	if _, err := io.ReadFull(client, first[minStartupPacket:]); err != nil || client.SetReadDeadline(time.Time{}) != nil {
		return nil
	}
	return first
}

// keepsClient reports whether a client gets a kept session.
func (g *Gateway) keepsClient(ctx context.Context, client *net.TCPConn, d PortKind, first []byte, until time.Time) bool {
	switch {
	case d == Passthrough || !g.keepsSessions(ctx, client, until):
		return false
	case d == ToStandby: // the read port
		return g.keepsReader(first)
	case g.opt.PassesEncryption == nil || requestedEncryption(first) == clientauth.Plain:
		return true
	}
	// An encrypted client is relayed if it may need TLS with the server itself, as for a client certificate.
	for {
		passes, known := g.opt.PassesEncryption()
		if known {
			return !passes
		}
		if time.Now().After(until) || ctx.Err() != nil || peerClosed(client) {
			return false
		}
		time.Sleep(retryDelay)
	}
}

// keepsSessions reports whether the nodes allow kept sessions. It waits for the first node's update,
// unless the gateway has such sessions: the client may come to cancel a statement that waits for a node too.
func (g *Gateway) keepsSessions(ctx context.Context, client *net.TCPConn, until time.Time) (yes bool) {
	known := false
	for {
		if g.withTable(func(t *routingTable) bool { yes, known = t.keepsSessions(); return known }) || time.Now().After(until) || ctx.Err() != nil || peerClosed(client) {
			return yes
		}
		if g.hasSessions() {
			return true
		}
		time.Sleep(retryDelay)
	}
}

func (g *Gateway) hasSessions() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return len(g.sessions) > 0
}
