// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"crypto/tls"
	"encoding/binary"
	"io"
	"net"
	"slices"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/internal/gateway/pgsession"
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
