// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"errors"
	"io"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgquorum/pgquorum/cluster/view"
	"github.com/pgquorum/pgquorum/internal/connlimit"
)

// TestNoPrimary: after the timeout a real driver gets an explanatory error, also within TLS.
func TestNoPrimary(t *testing.T) {
	l := newLab(t, 50*time.Millisecond)
	for _, mode := range []string{"disable", "prefer", "require", "require&sslnegotiation=direct"} {
		_, err := pgconn.Connect(t.Context(), "postgres://app@"+l.address+"/app?sslmode="+mode)
		if pg, ok := errors.AsType[*pgconn.PgError](err); !ok || pg.Code != codeCannotConnectNow {
			t.Errorf("sslmode=%s: %v", mode, err)
		}
	}
}

// TestSlowRefusal: rejected clients that do not read their error do not block others from the next server.
func TestSlowRefusal(t *testing.T) {
	const wait = 500 * time.Millisecond
	l := newLab(t, wait)
	for range maxConnecting {
		c := l.client()
		l.send(c, "\x00\x00\x00\x08\x04\xd2\x16\x2f") // asks for TLS
		defer l.expect(c, "S")
	}
	time.Sleep(wait + 100*time.Millisecond)
	l.a.publish(view.Service{Epoch: 1, Writes: true})
	c := l.client()
	l.send(c, firstPacket)
	l.expect(c, "a"+firstPacket)
}

// TestRejectedClientLimit: rejected clients that stay connected cannot exhaust file descriptors.
func TestRejectedClientLimit(t *testing.T) {
	g := New(Options{})
	g.maxClients, g.preStartup = 0, connlimit.New(1)
	var clients []net.Conn
	for range 2 {
		near, c := connPair(t)
		go g.serveClient(t.Context(), near, ToPrimary)
		_ = c.SetDeadline(time.Now().Add(refuseTimeout / 2))
		if _, err := c.Write([]byte("\x00\x00\x00\x08\x04\xd2\x16\x2f")); err != nil { // asks for TLS
			t.Fatal(err)
		}
		if _, err := io.ReadFull(c, make([]byte, 1)); err != nil {
			t.Fatal(err)
		}
		clients = append(clients, c)
	}
	if _, err := clients[0].Read(make([]byte, 1)); errors.Is(err, os.ErrDeadlineExceeded) {
		t.Error("the first one is still there when the second comes")
	}
}

// TestTLSOnly: a gateway that requires TLS tells other clients so before they log in.
func TestTLSOnly(t *testing.T) {
	l := newSessionLab(t, testTimeout, answerQueries, answerQueries)
	l.g.opt.TLSOnly = true
	for _, mode := range []string{"disable", "prefer", "require"} {
		c, err := pgconn.Connect(t.Context(), "postgres://app:secret@"+l.address+"/app?sslmode="+mode)
		if err == nil {
			_ = c.Close(t.Context())
		}
		if e := (*pgconn.PgError)(nil); mode == "disable" && (!errors.As(err, &e) || e.Code != codeInvalidAuthorization || !strings.Contains(e.Message, "sslmode=require")) || mode != "disable" && err != nil {
			t.Errorf("sslmode=%s: %v", mode, err)
		}
	}
	c := l.client()
	l.send(c, "\x00\x00\x00\x08\x04\xd2\x16\x30") // asks for GSS, and continues in plaintext
	l.expect(c, "N")
	l.send(c, "\x00\x00\x00\x12\x00\x03\x00\x00user\x00app\x00\x00")
	if got, _ := io.ReadAll(c); !strings.Contains(string(got), codeInvalidAuthorization) {
		t.Errorf("after a request for GSS: %q", got)
	}
}
