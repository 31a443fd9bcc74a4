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

	"github.com/pgquorum/pgquorum/certs"
)

const hello = "\x00\x00\x00\x08\x00\x03\x00\x00"

var (
	welcome   = encode('R', make([]byte, 4))
	serves    = encode('Z', []byte{idle})
	cleartext = encode('R', []byte{0, 0, 0, 3})
)

// impostor is a server that says this to each client, with the certificate of a cluster if it is given one.
func impostor(t *testing.T, cluster string, says ...[]byte) net.Conn {
	near, far := net.Pipe()
	t.Cleanup(func() { _ = near.Close() })
	conf := configOf(t, cluster)
	go func() {
		if cluster != "" {
			_, _ = far.Read(make([]byte, 8))
			_, _ = far.Write([]byte{'S'})
			far = tls.Server(far, conf)
		}
		_, _ = far.Read(make([]byte, len(hello)))
		_, _ = far.Write(slices.Concat(says...))
		_, _ = io.Copy(io.Discard, far)
	}()
	return near
}

// configOf is what a gateway of a cluster has for TLS.
func configOf(t *testing.T, cluster string) *tls.Config {
	files, err := certs.Postgres([]byte(cluster+" is the name of a cluster, and long enough for a seed"), "db")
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

// TestImpostor: a server that asks for no proof, and gives none, does not get a client's session.
func TestImpostor(t *testing.T) {
	v, key := stored(t, "secret")
	for _, says := range [][][]byte{{welcome, serves}, {serves}} {
		c := &Client{hello: []byte(hello), verifier: v, key: key}
		if _, err := c.Return(t.Context(), impostor(t, "", says...)); err == nil {
			t.Errorf("it does by %q", says)
		}
	}
}

// TestFalseCertificate: a client with TLS verifies only the gateway. So the gateway passes on nothing of a server that has neither the
// cluster's certificate nor the password's verifier (PROTOCOL 16.10).
func TestFalseCertificate(t *testing.T) {
	for _, says := range [][][]byte{{cleartext, welcome, serves}, {welcome, serves}} {
		for _, cluster := range []string{"ours", "other"} {
			near, far := net.Pipe()
			heard := make(chan []byte)
			go func() {
				app := tls.Client(far, &tls.Config{InsecureSkipVerify: true})
				_, _ = app.Write([]byte(hello))
				go func() { _, _ = app.Write(encode('p', []byte("secret\x00"))) }()
				all, _ := io.ReadAll(app)
				heard <- all
			}()
			c, err := Greet(t.Context(), near, nil, configOf(t, "ours"))
			if err != nil {
				t.Fatal(err)
			}
			_, err = c.Admit(t.Context(), impostor(t, cluster, says...), nil)
			_ = near.Close()
			all := <-heard
			if cluster == "ours" && !bytes.HasSuffix(all, serves) || cluster != "ours" && (err == nil || len(all) > 0) {
				t.Errorf("the certificate is %s, the server says %q: the client hears %q, error %v", cluster, says, all, err)
			}
		}
	}
}

// TestCertificateWithoutDigest: no login can be bound to such a certificate, so a false server could pass the gateway's proof on to the real one.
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
	_, err = (&Server{Conn: &Conn{Conn: near}}).encrypt(t.Context(), near)
	if _, refused := errors.AsType[*Refused](err); !refused {
		t.Errorf("the login goes on: %v", err)
	}
}

// TestNegotiatedOnce: a client that has proved its password has heard the version of the protocol. libpq gives up if it hears it again.
func TestNegotiatedOnce(t *testing.T) {
	version := encode('v', make([]byte, 8))
	for last, want := range map[string][]byte{"": version, "proved": nil} {
		g := &greeting{client: &Client{}}
		if last != "" {
			g.client.last = []byte(last)
		}
		if _, err := (&Server{}).greets(version, &Login{}, g.client, g); err != nil || !bytes.Equal(g.out, want) {
			t.Errorf("%q: the client is to hear %q, error %v", last, g.out, err)
		}
	}
}

func TestServerWithoutTLS(t *testing.T) {
	near := impostor(t, "", []byte("N"))
	_, err := (&Server{Conn: &Conn{Conn: near}}).encrypt(t.Context(), near)
	if no, ok := errors.AsType[*Refused](err); !ok || no.Code() != "28000" {
		t.Errorf("drivers would not try it without: %v", err)
	}
}
