// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/config/certs"
	"github.com/pgquorum/pgquorum/pgformat/clientauth"
)

var labAlias = netip.MustParseAddr("127.74.0.2")

// enclosedNode is the raft port of a node with tunnels.
type enclosedNode struct {
	address string
	tunnels atomic.Int64
}

// enclose serves tunnels to a port of labHost, and gives all other connections to link.
func enclose(t *testing.T, name cluster.NodeName, postgres int, link func(*tls.Conn)) *enclosedNode {
	id, err := certs.Key{Clean: labKey}.Gateway(name)
	if err != nil {
		t.Fatal(err)
	}
	ln, server := listen(t), NewTunnelServer(t.Context())
	n := &enclosedNode{address: ln.Addr().String()}
	go acceptEach(ln, func(c net.Conn) {
		first, conf := make([]byte, 1), id.ServerTLS()
		_, _ = c.Read(first)
		if first[0] != TunnelPreamble {
			conf.NextProtos = []string{Protocol}
			link(tls.Server(connWithReader{c, io.MultiReader(bytes.NewReader(first), c)}, conf))
			return
		}
		n.tunnels.Add(1)
		server.Serve(t.Context(), c.(*net.TCPConn), conf, Tunnel{Postgres: netip.AddrPortFrom(netip.MustParseAddr(labHost), uint16(postgres)), Source: labAlias})
	})
	return n
}

// withTunnels makes both nodes of a lab demand tunnels.
func withTunnels(l *lab, opt *Options) {
	for i, n := range []*fakeNode{l.a, l.b} {
		n.server.Enter = func(_ context.Context, _ netip.Addr, knowsTunnels bool) (netip.Addr, func()) {
			if !knowsTunnels {
				l.t.Error("the gateway has not said that it knows tunnels")
			}
			return labAlias, func() {}
		}
		opt.Nodes[i].Address = enclose(l.t, opt.Nodes[i].Name, n.port, func(c *tls.Conn) { n.server.Serve(l.t.Context(), c) }).address
	}
}

func tunnelTarget(t *testing.T, address string, key []byte) Target {
	id, err := certs.Key{Clean: key}.Gateway("gateway")
	if err != nil {
		t.Fatal(err)
	}
	return Target{tunnels: &tunnelRoute{address, func() *tls.Config { return id.ClientTLS("a") }}}
}

// openLabTunnel returns the gateway's end of a tunnel, and Postgres' end. through may put something on the way.
func openLabTunnel(t *testing.T, through func(address string) string) (serverConn, *net.TCPConn) {
	postgres := listen(t)
	n := enclose(t, "a", portOf(postgres), nil)
	c, _, err := tunnelTarget(t, through(n.address), labKey).dial(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	backend, err := postgres.Accept()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = c.Close(), backend.Close() })
	_, _ = c.SetDeadline(time.Now().Add(testTimeout)), backend.SetDeadline(time.Now().Add(testTimeout))
	return c, backend.(*net.TCPConn)
}

func directly(address string) string { return address }

func TestTunnelCarriesEverythingEncrypted(t *testing.T) {
	var sent, received bytes.Buffer
	var wire sync.WaitGroup
	wire.Add(2)
	c, backend := openLabTunnel(t, func(address string) string {
		tap := listen(t)
		go acceptEach(tap, func(near net.Conn) {
			far, _ := net.Dial("tcp", address)
			defer far.Close()
			go func() {
				defer wire.Done()
				_, _ = io.Copy(far, io.TeeReader(near, &sent))
				_ = far.(*net.TCPConn).CloseWrite()
			}()
			defer wire.Done()
			_, _ = io.Copy(near, io.TeeReader(far, &received))
		})
		return tap.Addr().String()
	})
	if from := remoteAddress(backend); from != netip.AddrPortFrom(labAlias, sourcePort(c)) {
		t.Errorf("Postgres sees %s, and the gateway knows the port %d", from, sourcePort(c))
	}
	row := rand.Text()
	rows := strings.Repeat(row, 40_000)
	go func() {
		_, _ = io.Copy(backend, backend) // until the gateway's EOF
		_ = backend.Close()
	}()
	go func() {
		_, _ = io.WriteString(c, rows)
		_ = c.CloseWrite()
	}()
	var echo strings.Builder
	if err := pump(&echo, streamOf(c), nil); !errors.Is(err, io.EOF) || echo.String() != rows {
		t.Fatalf("%d of %d bytes have come back: %v", echo.Len(), len(rows), err)
	}
	wire.Wait()
	if all := sent.String() + received.String(); len(all) < 2*len(rows) || strings.Contains(all, row) {
		t.Errorf("%d bytes were on the network, and the row among them: %t", len(all), strings.Contains(all, row))
	}
}

// TestTunnelEndsLikeItsBackend: only a reset lets the gateway send a statement again (PROTOCOL 16.17).
func TestTunnelEndsLikeItsBackend(t *testing.T) {
	for read, want := range map[int]error{1: syscall.ECONNRESET, len("statement"): io.EOF} {
		c, backend := openLabTunnel(t, directly)
		_, _ = io.WriteString(c, "statement")
		_, _ = io.ReadFull(backend, make([]byte, read))
		_ = backend.Close()
		if _, err := c.Read(make([]byte, 1)); !errors.Is(err, want) {
			t.Errorf("the backend has read %d bytes, and the gateway gets %v", read, err)
		}
	}
}

func TestAbandonedTunnelResetsItsBackend(t *testing.T) {
	c, backend := openLabTunnel(t, directly)
	_, _ = c.SetLinger(0), c.Close()
	if _, err := backend.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("the backend gets %v", err)
	}
}

func TestTunnelRefusals(t *testing.T) {
	postgres := listen(t)
	n := enclose(t, "a", portOf(postgres), nil)
	// This end would take any node, so it is the node that refuses.
	stranger := tunnelTarget(t, n.address, []byte("the key of another cluster"))
	conf := stranger.tunnels.tls()
	conf.InsecureSkipVerify = true
	stranger.tunnels.tls = conf.Clone
	if _, _, err := stranger.dial(t.Context()); err == nil || n.tunnels.Load() != 1 {
		t.Errorf("with another key: %v, after %d attempts", err, n.tunnels.Load())
	}
	_ = postgres.(*net.TCPListener).SetDeadline(time.Now().Add(10 * time.Millisecond))
	if _, err := postgres.Accept(); err == nil {
		t.Error("Postgres has got a connection")
	}
	_ = postgres.Close()
	if _, _, err := tunnelTarget(t, n.address, labKey).dial(t.Context()); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("without Postgres: %v", err)
	}
}

func TestKeptSessionMovesThroughTunnels(t *testing.T) {
	for _, tls := range []string{"", "&sslmode=require"} {
		seen := make(chan netip.AddrPort, 10)
		backend := func(b *pgproto3.Backend, c net.Conn) {
			seen <- remoteAddress(c)
			answerQueries(b, c)
		}
		l := newSessionLab(t, testTimeout, backend, backend, withTunnels)
		c := l.login(tls)
		first := <-seen
		client, err := l.a.server.FindClient(t.Context(), clientauth.Backend{PID: 1, From: first})
		if first.Addr() != labAlias || client.String() != c.Conn.LocalAddr().String() {
			t.Errorf("the backend at %s has the client %s: %v", first, client, err)
		}
		l.a.publish(view.Service{Epoch: 2})
		l.b.publish(view.Service{Epoch: 2, Writes: true})
		l.waitPrimary("b")
		l.waitSession(func(cs *clientSession) bool { return cs.server == nil })
		query(c, "SELECT 1")
		if code := readUntilReady(t, c); code != "" || (<-seen).Addr() != labAlias {
			t.Errorf("at the next primary: %q", code)
		}
	}
}

func TestRelayedClientThroughTunnel(t *testing.T) {
	l, opt := labNodes(t, testTimeout)
	withTunnels(l, &opt)
	l.a.port = 0 // no connection can go there directly
	l.a.setService(view.Service{Epoch: 1, Writes: true})
	l.run(opt)
	c := l.client()
	l.send(c, firstPacket)
	l.expect(c, "a"+firstPacket)
}
