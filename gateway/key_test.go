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

	"github.com/pgquorum/pgquorum/internal/gateway/pgsession"
)

const serverSecret = "as long as one of protocol 3.2 is"

// TestProcessID: a client gets the process id of its server, and a secret that is the gateway's own and as long.
func TestProcessID(t *testing.T) {
	l := newKept(t, patience, answers, nil)
	a, b := l.login(), l.login()
	if a.PID != 1 || b.PID != 1 {
		t.Errorf("the clients get the process ids %d and %d, and the server's is 1", a.PID, b.PID)
	}
	if slices.Equal(a.SecretKey, b.SecretKey) || string(a.SecretKey) == serverSecret || len(a.SecretKey) != len(serverSecret) {
		t.Errorf("the clients can cancel each other's statements: %q, %q", a.SecretKey, b.SecretKey)
	}
}

const alert = 21 // the type of TLS' goodbye

// TestCancelOverTLS: libpq reports an error if a request to cancel does not end with TLS' own goodbye.
func TestCancelOverTLS(t *testing.T) {
	l := newKept(t, patience, answers, nil)
	raw, err := net.Dial("tcp", l.address)
	if err != nil {
		t.Fatal(err)
	}
	defer raw.Close()
	_ = raw.SetDeadline(time.Now().Add(patience))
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
	ask(c, pgsession.CancelRequest, []byte("a key that nobody has")...)
	if last, err := io.ReadAll(raw); err != nil || len(last) == 0 || last[0] != alert {
		t.Errorf("the connection ends with %x, %v", last, err)
	}
}
