// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"bytes"
	"errors"
	"io"
	"net"
	"os"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster/view"
)

// TestBulk: more than any buffer holds passes in both directions, and the client's EOF reaches the server.
func TestBulk(t *testing.T) {
	l := newLab(t, testTimeout)
	l.a.publish(view.Service{Epoch: 1, Writes: true})
	c := l.client()
	sent := append([]byte(firstPacket), bytes.Repeat([]byte("0123456789abcdef"), 1<<16)...)
	go func() {
		_, _ = c.Write(sent)
		_ = c.(*net.TCPConn).CloseWrite()
	}()
	got, err := io.ReadAll(c)
	if err != nil || string(got) != "a"+string(sent) {
		t.Errorf("%d bytes came back of %d (%v)", len(got), len(sent), err)
	}
}

// TestPendingResponseIsDelivered: when a later epoch ends a session, the client still gets the old primary's pending
// response, such as COMMIT. Without it, the client would repeat the transaction. Its own pending data reaches no
// server.
func TestPendingResponseIsDelivered(t *testing.T) {
	clientEnd, client := connPair(t)
	serverEnd, server := connPair(t)
	if _, err := server.Write([]byte("COMMIT")); err != nil {
		t.Fatal(err)
	}
	if _, err := client.Write([]byte("INSERT")); err != nil {
		t.Fatal(err)
	}
	s := &proxyConn{client: clientEnd, server: serverEnd}
	s.interrupt()
	if _, err := s.server.Write([]byte("hello")); err == nil { // the startup packet, if the session ends just before it
		t.Error("the old primary still receives client data")
	}
	relayAlone(s)
	_ = clientEnd.Close()
	_ = client.SetDeadline(time.Now().Add(testTimeout))
	if got, _ := io.ReadAll(client); string(got) != "COMMIT" {
		t.Errorf("the client gets %q", got)
	}
	if got, err := io.ReadAll(server); len(got) > 0 {
		t.Errorf("the old primary gets %q (%v)", got, err)
	}
}

// TestSlowClient: a client that does not read blocks its server. The gateway buffers nothing for it.
func TestSlowClient(t *testing.T) {
	clientEnd, _ := connPair(t)
	serverEnd, server := connPair(t)
	go relayAlone(&proxyConn{client: clientEnd, server: serverEnd})
	const much = 64 << 20 // the kernel keeps less
	block := make([]byte, 1<<20)
	for sent := 0; ; sent += len(block) {
		_ = server.SetWriteDeadline(time.Now().Add(500 * time.Millisecond))
		if _, err := server.Write(block); errors.Is(err, os.ErrDeadlineExceeded) {
			return
		} else if err != nil || sent > much {
			t.Fatalf("the server could send %d bytes (%v)", sent, err)
		}
	}
}

func relayAlone(s *proxyConn) {
	slot := New(Options{}).beginLogin(s)
	defer slot.finish()
	s.relay(slot, func() bool { return true })
}
