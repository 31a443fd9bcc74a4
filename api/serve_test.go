// SPDX-License-Identifier: Apache-2.0

package api

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/config/certs"
)

// flakyListener is a listener whose first Accept fails.
type flakyListener struct {
	net.Listener
	failed bool
}

func (u *flakyListener) Accept() (net.Conn, error) {
	if !u.failed {
		u.failed = true
		return nil, &net.OpError{Op: "accept", Err: syscall.ENOBUFS}
	}
	return u.Listener.Accept()
}

// TestFailedAccept: a kernel short of memory refuses a connection. The next one is answered.
func TestFailedAccept(t *testing.T) {
	ln, err := Listen(t.Context(), "127.0.0.1", 0)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() {
		ended <- Serve(ctx, &flakyListener{Listener: ln}, nil, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			_, _ = io.WriteString(w, "here")
		}), nil)
	}()
	r, err := http.Get("http://" + ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	if b, err := io.ReadAll(r.Body); err != nil || string(b) != "here" {
		t.Errorf("%q, %v", b, err)
	}
	r.Body.Close()
	cancel()
	if err := <-ended; err != nil {
		t.Error(err)
	}
}

// TestTLSAndPlaintextOnOnePort: the same port answers with TLS and without, and knows which it was.
func TestTLSAndPlaintextOnOnePort(t *testing.T) {
	files, err := certs.PostgresOf(cluster.KeySeed{Generation: 1, Seed: "seed"}, "127.0.0.1")
	if err != nil {
		t.Fatal(err)
	}
	cert, err := tls.X509KeyPair(files.Cert, files.Key)
	if err != nil {
		t.Fatal(err)
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(files.CA)
	ln, err := Listen(t.Context(), "127.0.0.1", 0)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() {
		ended <- Serve(ctx, ln, &tls.Config{Certificates: []tls.Certificate{cert}}, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			body, _ := io.ReadAll(r.Body)
			_, _ = io.WriteString(w, map[bool]string{true: "TLS", false: "plain"}[r.TLS != nil]+" "+string(body))
		}), nil)
	}()
	client := http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, ForceAttemptHTTP2: true}}
	body := strings.Repeat("long ", 20000)
	for _, scheme := range slices.Repeat([]string{"http", "https"}, 3) {
		res, err := client.Post(scheme+"://"+ln.Addr().String(), "", strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		got, err := io.ReadAll(res.Body)
		if want := map[string]string{"http": "plain ", "https": "TLS "}[scheme] + body; err != nil || string(got) != want {
			t.Errorf("%s: %d bytes, %v: %.20q", scheme, len(got), err, got)
		}
		res.Body.Close()
	}
	cancel()
	if err := <-ended; err != nil {
		t.Error(err)
	}
}
