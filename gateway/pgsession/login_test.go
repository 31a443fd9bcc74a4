// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"bytes"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"slices"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/config/certs"
)

const emptyStartup = "\x00\x00\x00\x08\x00\x03\x00\x00"

var (
	authOK        = encode('R', make([]byte, 4))
	readyForQuery = encode('Z', []byte{txIdle})
	cleartext     = encode('R', []byte{0, 0, 0, 3})
)

// impostor is a server that sends fixed messages, with the certificate of the given cluster, if any.
func impostor(t *testing.T, cluster string, sends ...[]byte) net.Conn {
	near, far := net.Pipe()
	t.Cleanup(func() { _ = near.Close() })
	conf := configOf(t, cluster)
	go func() {
		if cluster != "" {
			_, _ = far.Read(make([]byte, 8))
			_, _ = far.Write([]byte{'S'})
			far = tls.Server(far, conf)
		}
		_, _ = far.Read(make([]byte, len(emptyStartup)))
		_, _ = far.Write(slices.Concat(sends...))
		_, _ = io.Copy(io.Discard, far)
	}()
	return near
}

// configOf returns the TLS configuration of a cluster's gateway.
func configOf(t *testing.T, name string) *tls.Config {
	files, err := certs.PostgresOf(cluster.KeySeed{Generation: 1, Seed: name + " is the name of a cluster, and long enough for a seed"}, "db")
	if err != nil {
		t.Fatal(err)
	}
	pair, err := tls.X509KeyPair(files.Cert, files.Key)
	if err != nil {
		t.Fatal(err)
	}
	conf := &tls.Config{Certificates: []tls.Certificate{pair}, RootCAs: x509.NewCertPool(), SessionTicketsDisabled: true}
	conf.RootCAs.AppendCertsFromPEM(files.CA)
	return conf
}

// TestServerGroups: a server with the default groups of Postgres 18 needs no second ClientHello, and one with another curve still works.
func TestServerGroups(t *testing.T) {
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0") // both ends write at once, which no net.Pipe allows
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	for group, wantsRetry := range map[tls.CurveID]bool{tls.X25519: false, tls.CurveP256: true, tls.CurveP384: true} {
		conf := configOf(t, "groups")
		conf.CurvePreferences = []tls.CurveID{group}
		ours, dialErr := new(net.Dialer).DialContext(t.Context(), "tcp", listener.Addr().String())
		theirs, acceptErr := listener.Accept()
		if err := errors.Join(dialErr, acceptErr); err != nil {
			t.Fatal(err)
		}
		go func() {
			defer theirs.Close()
			_, _ = io.ReadFull(theirs, make([]byte, 8))
			_, _ = theirs.Write([]byte("S"))
			_, _ = io.Copy(io.Discard, tls.Server(theirs, conf))
		}()
		conn, err := requestTLS(t.Context(), ours, func() error { return nil })
		if err != nil || conn.ConnectionState().HelloRetryRequest != wantsRetry {
			t.Errorf("%s: error %v, or not %t that the hello is repeated", group, err, wantsRetry)
		}
		ours.Close()
	}
}

// TestImpostor: a server that asks for no proof, and gives none, does not get a client's session.
func TestImpostor(t *testing.T) {
	v, key := scramSecrets(t, "secret")
	for _, sends := range [][][]byte{{authOK, readyForQuery}, {readyForQuery}} {
		c := &Client{startupMessage: []byte(emptyStartup), verifier: v, clientKey: key}
		if _, err := c.Reauthenticate(t.Context(), impostor(t, "", sends...)); err == nil {
			t.Errorf("it does by %q", sends)
		}
	}
}

// TestFalseCertificate: a TLS client verifies only the gateway. So the gateway forwards nothing from a server that has
// neither a certificate that the cluster knows nor the role's verifier (PROTOCOL 16.10).
func TestFalseCertificate(t *testing.T) {
	for _, sends := range [][][]byte{{cleartext, authOK, readyForQuery}, {authOK, readyForQuery}} {
		for _, cluster := range []string{"ours", "other", "the user's"} {
			near, far := net.Pipe()
			received := make(chan []byte)
			go func() {
				app := tls.Client(far, &tls.Config{InsecureSkipVerify: true})
				_, _ = app.Write([]byte(emptyStartup))
				go func() { _, _ = app.Write(encode('p', []byte("secret\x00"))) }()
				all, _ := io.ReadAll(app)
				received <- all
			}()
			c, err := ReadStartup(t.Context(), near, nil, configOf(t, "ours"))
			if err != nil {
				t.Fatal(err)
			}
			c.NodeVouches = func(*x509.Certificate) bool { return cluster == "the user's" }
			_, err = c.Authenticate(t.Context(), impostor(t, cluster, sends...), nil)
			_ = near.Close()
			all := <-received
			if cluster != "other" && !bytes.HasSuffix(all, readyForQuery) || cluster == "other" && (err == nil || len(all) > 0) {
				t.Errorf("the certificate is %s, the server sends %q: the client receives %q, error %v", cluster, sends, all, err)
			}
		}
	}
}

// TestCertificateWithoutDigest: such a certificate allows no channel binding, so a rogue server could relay the
// gateway's proof to the real one.
func TestCertificateWithoutDigest(t *testing.T) {
	public, key, err := ed25519.GenerateKey(nil)
	if err != nil {
		t.Fatal(err)
	}
	der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{}, &x509.Certificate{}, public, key)
	if err != nil {
		t.Fatal(err)
	}
	near, far := net.Pipe()
	defer near.Close()
	go func() {
		_, _ = far.Read(make([]byte, 8))
		_, _ = far.Write([]byte{'S'})
		_, _ = io.Copy(io.Discard, tls.Server(far, &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}}}))
	}()
	_, err = (&Server{Conn: &Conn{Conn: near}}).startTLS(t.Context(), near, &Client{})
	if _, refused := errors.AsType[*RefusedError](err); !refused {
		t.Errorf("the login continues: %v", err)
	}
}

// TestNegotiatedOnce: an authenticated client has already received NegotiateProtocolVersion. libpq fails if it gets it
// again.
func TestNegotiatedOnce(t *testing.T) {
	version := encode('v', make([]byte, 8))
	for last, want := range map[string][]byte{"": version, "proved": nil} {
		g := &firstLogin{client: &Client{}}
		if last != "" {
			g.client.saslFinal = []byte(last)
		}
		if _, err := (&Server{}).handleStartupMessage(version, &SCRAMClient{}, g.client, g); err != nil || !bytes.Equal(g.out, want) {
			t.Errorf("%q: the client would receive %q, error %v", last, g.out, err)
		}
	}
}

func TestServerWithoutTLS(t *testing.T) {
	near := impostor(t, "", []byte("N"))
	_, err := (&Server{Conn: &Conn{Conn: near}}).startTLS(t.Context(), near, &Client{})
	if no, ok := errors.AsType[*RefusedError](err); !ok || no.Code() != "28000" {
		t.Errorf("drivers would not try it without: %v", err)
	}
}
