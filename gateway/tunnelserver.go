// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/internal/connlimit"
	"github.com/pgquorum/pgquorum/internal/rawconn"
	"github.com/pgquorum/pgquorum/pgformat/clientauth"
)

// The node's end of the tunnels that tunnel.go describes. It runs in a process of its own, so that no client's data and no
// handshake can delay PID 1. It reads nothing of a session, and the gateway has no say in where a tunnel leads.

// maxTunnelHandshakes limits the connections that have yet to prove the gateway key. Gateways log fewer clients in at once.
const maxTunnelHandshakes = 512

// Tunnel says where a tunnel leads.
type Tunnel struct {
	Postgres netip.AddrPort
	Source   netip.Addr // from which it connects there; pg_hba.conf has the rules of the gateway's address for it

	// TCP are the settings by which Postgres would notice that the gateway has vanished. The tunnel has to do that now.
	TCP *clientauth.TCPSettings
}

// TunnelServer serves the tunnels of one node. It is safe for concurrent use.
type TunnelServer struct {
	handshakes *connlimit.Limit
	sockets    *clientSockets
}

// NewTunnelServer returns a server that works until ctx ends.
func NewTunnelServer(ctx context.Context) *TunnelServer {
	s := &TunnelServer{handshakes: connlimit.New(maxTunnelHandshakes), sockets: newClientSockets()}
	go s.sockets.run(ctx)
	return s
}

// Serve serves a connection whose preamble has been read, and closes it. conf must accept only gateways, and is changed.
// The gateway logs what goes wrong.
func (s *TunnelServer) Serve(ctx context.Context, tcp *net.TCPConn, conf *tls.Config, t Tunnel) {
	defer func() { _ = tcp.Close() }()
	gateway, err := s.authenticate(ctx, tcp, conf)
	if err != nil {
		return
	}
	s.sockets.learn(NodeUpdate{ClientTCP: t.TCP})
	defer s.sockets.remove(s.sockets.add(tcp))
	postgres, err := t.connect(ctx)
	if errors.Is(err, syscall.ECONNREFUSED) {
		_ = binary.Write(gateway, binary.BigEndian, uint16(portRefused))
	}
	if err != nil {
		return
	}
	defer func() { _ = postgres.Close() }()
	if binary.Write(gateway, binary.BigEndian, sourcePort(postgres)) != nil {
		return
	}
	server := rawconn.New(postgres)
	ends := proxyConn{client: tcp, server: postgres}
	ends.duplex(func() { carry(server, gateway, postgres) }, func() { carry(gateway, server, tcp) })
}

// carry copies one direction, and resets its destination if the source is reset or has vanished. Such a backend has left a
// statement unread, which the gateway may send again. Such a gateway has abandoned its session.
func carry(to io.Writer, from stream, destination *net.TCPConn) {
	failure, isFailure := errors.AsType[*os.SyscallError](pump(to, from, nil))
	if isFailure && failure.Syscall == "read" {
		_ = destination.SetLinger(0)
		_ = destination.Close()
	}
}

func (s *TunnelServer) authenticate(ctx context.Context, tcp *net.TCPConn, conf *tls.Config) (*tunnelConn, error) {
	s.handshakes.Add(tcp)
	defer s.handshakes.Remove(tcp)
	ctx, cancel := context.WithTimeout(ctx, serverDialTimeout+handshakeTimeout)
	defer cancel()
	c := &tunnelConn{serverConn: tcp, socket: rawconn.New(tcp)}
	c.tls = tls.Server(c.socket, forTunnels(conf))
	return c, c.tls.HandshakeContext(ctx)
}

func (t Tunnel) connect(ctx context.Context) (*net.TCPConn, error) {
	dialer := net.Dialer{Timeout: handshakeTimeout, KeepAlive: -time.Second, Control: choosePortLate}
	return dialer.DialTCP(ctx, "tcp", netip.AddrPortFrom(t.Source, 0), t.Postgres)
}

// choosePortLate lets connect choose the source port, and not bind. That would pass over every port in TIME_WAIT, and run out
// of them at some hundred logins a second.
func choosePortLate(_, _ string, c syscall.RawConn) error {
	return c.Control(func(fd uintptr) { _ = unix.SetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_BIND_ADDRESS_NO_PORT, 1) })
}
