// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"crypto/tls"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/config/certs"
	"github.com/pgquorum/pgquorum/gateway/pgsession"
)

// TestCancel: a CancelRequest arrives even if its client disconnects at once, as tokio-postgres does.
func TestCancel(t *testing.T) {
	l := newLab(t, testTimeout)
	const request = "\x00\x00\x00\x10\x04\xd2\x16\x2eprocess+"
	c := l.client()
	l.send(c, request)
	_ = c.Close()
	l.a.publish(view.Service{Epoch: 1, Writes: true})
	for deadline := time.Now().Add(testTimeout); l.a.received.Load() < int64(len(request)); time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("the server has got %d bytes", l.a.received.Load())
		}
	}
}

// TestProcessID: a client gets its backend's PID, and a secret of the same length that is the gateway's own.
func TestProcessID(t *testing.T) {
	l := newSessionLab(t, testTimeout, answerQueries, nil)
	a, b := l.login(), l.login()
	if a.PID != 1 || b.PID != 1 {
		t.Errorf("the clients get the process ids %d and %d, and the server's is 1", a.PID, b.PID)
	}
	if slices.Equal(a.SecretKey, b.SecretKey) || string(a.SecretKey) == serverSecret || len(a.SecretKey) != len(serverSecret) {
		t.Errorf("the clients can cancel each other's statements: %q, %q", a.SecretKey, b.SecretKey)
	}
}

const alert = 21 // the TLS record type of close_notify

// TestCancelOverTLS: libpq reports an error unless a CancelRequest ends with close_notify.
func TestCancelOverTLS(t *testing.T) {
	t.Parallel()
	l := newSessionLab(t, testTimeout, answerQueries, nil)
	raw, err := net.Dial("tcp", l.address)
	if err != nil {
		t.Fatal(err)
	}
	defer raw.Close()
	_ = raw.SetDeadline(time.Now().Add(testTimeout))
	ask := func(c net.Conn, code uint32, rest ...byte) {
		t.Helper()
		m := binary.BigEndian.AppendUint32(nil, uint32(8+len(rest)))
		if _, err := c.Write(append(binary.BigEndian.AppendUint32(m, code), rest...)); err != nil {
			t.Fatal(err)
		}
	}
	ask(raw, pgsession.TLSRequest)
	if _, err := io.ReadFull(raw, make([]byte, 1)); err != nil {
		t.Fatal(err)
	}
	c := tls.Client(raw, &tls.Config{InsecureSkipVerify: true, MaxVersion: tls.VersionTLS12}) //nolint:gosec // a version that sends nothing else then
	ask(c, pgsession.CancelRequest, []byte("an unknown cancel key")...)
	if last, err := io.ReadAll(raw); err != nil || len(last) == 0 || last[0] != alert {
		t.Errorf("the connection ends with %x, %v", last, err)
	}
}

// TestCancelWithoutNodes: a statement that waits while the gateway reaches no node is cancelled at once, and never sent.
func TestCancelWithoutNodes(t *testing.T) {
	l := newSessionLab(t, testTimeout, answerQueries, nil)
	l.waitPrimary("a")
	c := l.login()
	l.b.links.setBlocked(true)
	l.closeLink("b")
	l.cutOff()
	for end := time.Now().Add(testTimeout); l.g.withTable(func(t *routingTable) bool { _, known := t.keepsSessions(); return known }); time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			t.Fatal("a node is still linked")
		}
	}
	query(c, "insert into t values (1)")
	l.waitSession(func(k *clientSession) bool { return k.queued })
	request, _ := (&pgproto3.CancelRequest{ProcessID: c.PID, SecretKey: c.SecretKey}).Encode(nil)
	l.send(l.client(), string(request))
	_ = c.Conn.SetDeadline(time.Now().Add(testTimeout / 2))
	m, err := c.Frontend.Receive()
	if e, ok := m.(*pgproto3.ErrorResponse); !ok || e.Code != codeQueryCanceled {
		t.Errorf("the client receives %+v, %v", m, err)
	}
}

// TestCancelKeyIsEncrypted: the key of a session with TLS does not travel to the server without.
func TestCancelKeyIsEncrypted(t *testing.T) {
	postgres := listen(t)
	go func() {
		_ = sendCancel(t.Context(), Target{Host: labHost, Port: postgres.Addr().(*net.TCPAddr).Port}, []byte("process+"), true, testTimeout)
	}()
	c, err := postgres.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if m, err := pgproto3.NewBackend(c, c).ReceiveStartupMessage(); err != nil || fmt.Sprintf("%T", m) != "*pgproto3.SSLRequest" {
		t.Fatalf("the server gets %+v, %v", m, err)
	}
	seen, _ := certs.PostgresOf(cluster.KeySeed{Generation: 1, Seed: string(labKey)}, "localhost")
	pair, _ := tls.X509KeyPair(seen.Cert, seen.Key)
	_, _ = c.Write([]byte{'S'})
	c = tls.Server(c, &tls.Config{Certificates: []tls.Certificate{pair}})
	m, err := pgproto3.NewBackend(c, c).ReceiveStartupMessage()
	if r, ok := m.(*pgproto3.CancelRequest); !ok || string(r.SecretKey) != "ess+" {
		t.Errorf("inside TLS the server gets %+v, %v", m, err)
	}
}
