// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"strconv"
	"syscall"
	"time"

	"github.com/pgquorum/pgquorum/internal/rawconn"
)

// A node may close the port of its Postgres to other machines. It then tells the gateways there to use "tunnels"
// (PROTOCOL 16.43). Each is a connection to the port of the link, and stands for one connection to Postgres:
//
//  1. The gateway sends TunnelPreamble, by which the node's PID 1 knows to pass the socket to another process.
//  2. Both ends authenticate each other by TLS, with the gateway key, as on a link.
//  3. The node connects to Postgres, and answers with its source port in two bytes, or with portRefused.
//  4. All that follows is what the gateway would have sent to Postgres itself. That includes a client's own TLS, so
//     Postgres sees a connection as encrypted only if the client's is.

// TunnelPreamble is the first byte of a tunnel. TLS never begins with it.
const TunnelPreamble = 'T'

const (
	// tunnelProtocol is the ALPN name of a tunnel.
	tunnelProtocol = "pgquorum-tunnel/1"
	// portRefused answers a tunnel if Postgres does not listen.
	portRefused = 0
)

// serverConn is a connection to Postgres: a *net.TCPConn, or a *tunnelConn.
type serverConn interface {
	net.Conn
	syscall.Conn
	CloseWrite() error
	SetLinger(seconds int) error
}

// stream is a connection that holds no buffer while it waits.
type stream interface {
	net.Conn
	ReadBuffer() (b *rawconn.Buffer, n int, err error)
}

// streamOf returns the fastest way to read and write a connection.
func streamOf(c serverConn) stream {
	if tcp, isDirect := c.(*net.TCPConn); isDirect {
		return rawconn.New(tcp)
	}
	return c.(*tunnelConn)
}

// sourcePort returns the port at which Postgres sees a connection, unless a NAT changes it.
func sourcePort(c serverConn) uint16 {
	if tunnel, isTunnel := c.(*tunnelConn); isTunnel {
		return tunnel.sourcePort
	}
	return c.LocalAddr().(*net.TCPAddr).AddrPort().Port()
}

// dial connects to the server. With a tunnel too, Postgres has the connection when it returns, as PROTOCOL 16.4 requires.
func (to Target) dial(ctx context.Context) (c serverConn, roundTrip time.Duration, err error) {
	address := net.JoinHostPort(to.Host, strconv.Itoa(to.Port))
	if to.tunnels != nil {
		address = to.tunnels.address
	}
	dialer, began := net.Dialer{KeepAliveConfig: keepAlive}, time.Now()
	tcp, err := dialer.DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, 0, err
	}
	roundTrip = time.Since(began)
	if to.tunnels == nil {
		return tcp.(*net.TCPConn), roundTrip, nil
	}
	tunnel, err := openTunnel(ctx, tcp.(*net.TCPConn), to.tunnels.tls())
	if err != nil {
		_ = tcp.Close()
		return nil, 0, fmt.Errorf("open a tunnel to %s: %w", address, err)
	}
	return tunnel, roundTrip, nil
}

// dialTimeout is the time after which a new attempt has better chances.
func (to Target) dialTimeout() time.Duration {
	if to.tunnels != nil {
		return serverDialTimeout + handshakeTimeout
	}
	return serverDialTimeout
}

// dialOnce is dial for a caller that has no timeout of its own.
func (to Target) dialOnce(ctx context.Context) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, to.dialTimeout())
	defer cancel()
	c, _, err := to.dial(ctx)
	return c, err
}

// tunnelRoute is where the tunnels to one node go.
type tunnelRoute struct {
	address string
	tls     func() *tls.Config // a new one, with the current key
}

func openTunnel(ctx context.Context, tcp *net.TCPConn, conf *tls.Config) (*tunnelConn, error) {
	c := &tunnelConn{serverConn: tcp, socket: rawconn.New(tcp)}
	c.tls = tls.Client(c.socket, forTunnels(conf))
	interrupt := context.AfterFunc(ctx, func() { _ = tcp.Close() })
	c.socket.Announce(2) // so the preamble shares a packet with the start of TLS
	_, err := c.socket.Write([]byte{TunnelPreamble})
	if err == nil {
		err = binary.Read(c, binary.BigEndian, &c.sourcePort) // after the handshake
	}
	switch {
	case !interrupt():
		return nil, context.Cause(ctx)
	case err != nil:
		return nil, err
	case c.sourcePort == portRefused:
		return nil, fmt.Errorf("connect to Postgres: %w", syscall.ECONNREFUSED)
	}
	return c, nil
}

func forTunnels(conf *tls.Config) *tls.Config {
	conf.NextProtos, conf.DynamicRecordSizingDisabled = []string{tunnelProtocol}, true
	return conf
}

// tunnelConn is either end of a tunnel. Only its data goes through TLS. It is closed like a TCP connection, because that
// never blocks, and because a reset tells the gateway that a statement was not read (PROTOCOL 16.17).
type tunnelConn struct {
	serverConn // the TCP connection, without methods such as WriteTo, which would bypass TLS
	socket     *rawconn.Conn
	tls        *tls.Conn
	sourcePort uint16    // of the node's connection to Postgres
	first      [512]byte // see ReadBuffer
}

func (c *tunnelConn) Read(b []byte) (int, error) { return c.tls.Read(b) }

// Write sends all records with one system call.
func (c *tunnelConn) Write(b []byte) (int, error) {
	c.socket.Announce(len(b))
	return c.tls.Write(b)
}

// ReadBuffer is that of rawconn.Conn. TLS needs somewhere to read to while it waits, and most messages fit there.
func (c *tunnelConn) ReadBuffer() (b *rawconn.Buffer, n int, err error) {
	n, err = c.tls.Read(c.first[:])
	if n == 0 {
		return nil, 0, cmp.Or(err, io.ErrNoProgress)
	}
	b = rawconn.GetBuffer()
	copy(b[:], c.first[:n])
	if n == len(c.first) {
		n += c.socket.ReadArrived(c.tls, b[n:])
	}
	return b, n, nil
}

// Socket returns the connection below TLS, with which pgsession reads several records at once.
func (c *tunnelConn) Socket() *rawconn.Conn { return c.socket }
