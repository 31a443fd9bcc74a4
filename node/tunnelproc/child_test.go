// SPDX-License-Identifier: Apache-2.0

package tunnelproc

import (
	"crypto/tls"
	"io"
	"net"
	"net/netip"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/config/certs"
	"github.com/pgquorum/pgquorum/gateway"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// TestQueue: sockets wait for the child, one that is reset meanwhile does not end it, and each is served with its own order's keys.
func TestQueue(t *testing.T) {
	raft, postgres := must(net.Listen("tcp", "127.0.0.1:0")), must(net.Listen("tcp", "127.0.0.1:0"))
	defer raft.Close()
	defer postgres.Close()
	s := must(New(nil, nil))
	defer s.queue.Close()
	defer s.theirs.Close()
	pass := func(nodeKey certs.Key) *net.TCPConn {
		c := must(net.Dial("tcp", raft.Addr().String()))
		t.Cleanup(func() { _ = c.Close() })
		_ = c.SetDeadline(time.Now().Add(time.Minute))
		accepted := must(raft.Accept())
		defer accepted.Close()
		to := gateway.Tunnel{Postgres: postgres.Addr().(*net.TCPAddr).AddrPort(), Source: netip.MustParseAddr("127.74.0.2")}
		if err := s.Pass(accepted.(*net.TCPConn), Order{to, Keys{Node: "a", Current: nodeKey}}); err != nil {
			t.Fatal(err)
		}
		return c.(*net.TCPConn)
	}
	opens := func(c net.Conn, key certs.Key) bool {
		_, err := io.ReadFull(tls.Client(c, must(key.Gateway("gateway")).ClientTLS("a")), make([]byte, 2))
		return err == nil
	}
	former, current := certs.Key{Clean: []byte("the former key")}, certs.Key{Clean: []byte("the current key")}
	reset, early := pass(former), pass(former)
	_, _ = reset.SetLinger(0), reset.Close()

	queue := must(net.FileConn(s.theirs)).(*net.UnixConn)
	defer queue.Close()
	go func() { _ = serveQueue(t.Context(), queue) }()
	if !opens(early, former) {
		t.Error("a tunnel that has waited for the child is not served")
	}
	if opens(pass(current), former) || !opens(pass(current), current) {
		t.Error("the child has not changed its key")
	}
}
