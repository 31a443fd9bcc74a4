// SPDX-License-Identifier: Apache-2.0

package api

import (
	"bytes"
	"context"
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"sync/atomic"
)

// One port serves plain HTTP, for the health checks of load balancers, and HTTPS, for requests with the token. The
// first byte of a connection tells which it is. That byte is examined at the first Read, and not in Accept, where a
// silent client would hold up all others. net/http then does not see a tls.Conn, so withTLSState tells the handlers.

// tlsHandshake is the first byte of a TLS connection. No HTTP request starts with it.
const tlsHandshake = 0x16

// optionalTLSListener accepts both TLS and plaintext clients.
type optionalTLSListener struct {
	net.Listener
	conf *tls.Config
}

func (m optionalTLSListener) Accept() (net.Conn, error) {
	c, err := m.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &optionalTLSConn{Conn: c, conf: m.conf}, nil
}

// optionalTLSConn detects TLS by the first byte. Only one goroutine may read at a time; any may close.
type optionalTLSConn struct {
	net.Conn // as accepted
	conf     *tls.Config
	begun    bool                     // the first byte has been examined
	tls      atomic.Pointer[tls.Conn] // nil: without TLS
}

func (c *optionalTLSConn) Read(b []byte) (int, error) {
	if t := c.tls.Load(); t != nil {
		return t.Read(b)
	}
	n, err := c.Conn.Read(b)
	if c.begun || n == 0 {
		return n, err
	}
	c.begun = true
	if b[0] != tlsHandshake {
		return n, err
	}
	t := tls.Server(prefixedConn{c.Conn, io.MultiReader(bytes.NewReader(bytes.Clone(b[:n])), c.Conn)}, c.conf)
	c.tls.Store(t)
	return t.Read(b)
}

func (c *optionalTLSConn) Write(b []byte) (int, error) {
	if t := c.tls.Load(); t != nil {
		return t.Write(b)
	}
	return c.Conn.Write(b)
}

func (c *optionalTLSConn) Close() error {
	if t := c.tls.Load(); t != nil {
		return t.Close()
	}
	return c.Conn.Close()
}

// prefixedConn replays bytes that were already read.
type prefixedConn struct {
	net.Conn
	all io.Reader
}

func (r prefixedConn) Read(b []byte) (int, error) { return r.all.Read(b) }

type connKey struct{}

func withConn(ctx context.Context, c net.Conn) context.Context {
	return context.WithValue(ctx, connKey{}, c)
}

// withTLSState sets Request.TLS, as net/http does for a TLS-only listener.
func withTLSState(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if c, ok := r.Context().Value(connKey{}).(*optionalTLSConn); ok {
			if t := c.tls.Load(); t != nil {
				s := t.ConnectionState()
				r.TLS = &s
			}
		}
		h.ServeHTTP(w, r)
	})
}
