// SPDX-License-Identifier: Apache-2.0

package certs

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"encoding/pem"
	"net"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// handshake joins a client and a server and returns both ends' errors after one byte each way: in
// TLS 1.3 a client learns of its refusal only when it reads.
func handshake(t *testing.T, server, client *tls.Config) (peer cluster.NodeName, cerr, serr error) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0") // not a pipe: both ends may have something to say at once
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	a, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	b, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1)
	go func() {
		defer b.Close()
		s := tls.Server(b, server)
		err := s.Handshake()
		if err == nil {
			peer = cluster.NodeName(s.ConnectionState().PeerCertificates[0].DNSNames[0])
		}
		if err == nil {
			_, err = s.Write([]byte("x"))
		}
		done <- err
	}()
	c := tls.Client(a, client)
	cerr = c.Handshake()
	if cerr == nil {
		_, cerr = c.Read(make([]byte, 1))
	}
	a.Close()
	serr = <-done
	return peer, cerr, serr
}

func identity(t *testing.T, secret string, name cluster.NodeName) *Identity {
	t.Helper()
	id, err := Key{Clean: []byte(secret)}.Member(name)
	if err != nil {
		t.Fatal(err)
	}
	return id
}

func TestSameSecretTrustsAcrossNodes(t *testing.T) {
	a, b := identity(t, "s3cret", "pg1"), identity(t, "s3cret", "pg2")
	peer, cerr, serr := handshake(t, b.ServerTLS(), a.ClientTLS("pg2"))
	if cerr != nil || serr != nil {
		t.Fatalf("client: %v, server: %v", cerr, serr)
	}
	if peer != "pg1" {
		t.Fatalf("server saw %q", peer)
	}
}

// TestNoChains: to verify a long chain would take CPU time from the lease.
func TestNoChains(t *testing.T) {
	a, b := identity(t, "s3cret", "pg1"), identity(t, "s3cret", "pg2")
	a.leaf.Certificate = append(a.leaf.Certificate, b.leaf.Certificate...)
	if _, _, err := handshake(t, b.ServerTLS(), a.ClientTLS("pg2")); err == nil {
		t.Error("a chain is accepted")
	}
}

func TestDifferentSecretsRefuseEachOther(t *testing.T) {
	a, b := identity(t, "one", "pg1"), identity(t, "two", "pg2")
	_, cerr, _ := handshake(t, b.ServerTLS(), a.ClientTLS("pg2"))
	if cerr == nil {
		t.Fatal("client accepted a server of another cluster")
	}
	unverified := a.ClientTLS("pg2")
	unverified.InsecureSkipVerify = true
	if _, _, serr := handshake(t, b.ServerTLS(), unverified); serr == nil {
		t.Fatal("server accepted a client of another cluster")
	}
	if _, _, serr := handshake(t, b.ServerTLS(), &tls.Config{InsecureSkipVerify: true}); serr == nil {
		t.Fatal("server accepted a client without certificate")
	}
}

func TestNamesAreChecked(t *testing.T) {
	a, b := identity(t, "s", "pg1"), identity(t, "s", "pg2")
	if _, cerr, _ := handshake(t, b.ServerTLS(), a.ClientTLS("pg3")); cerr == nil {
		t.Fatal("client took pg2 for pg3")
	}
	if _, cerr, _ := handshake(t, b.ServerTLS(), a.ClientTLS("")); cerr == nil {
		t.Fatal("client connected without a name")
	}
	u := identity(t, "s", "pg_node_1")
	if _, cerr, serr := handshake(t, u.ServerTLS(), a.ClientTLS("pg_node_1")); cerr != nil || serr != nil {
		t.Fatalf("underscore in a name: %v, %v", cerr, serr)
	}
}

// TestSecretIsChanged: each step of a rolling change of the secret, in which nodes of two steps meet.
func TestSecretIsChanged(t *testing.T) {
	node := func(name cluster.NodeName, secrets ...string) *Identity {
		var others []Key
		for _, s := range secrets[1:] {
			others = append(others, Key{Clean: []byte(s)})
		}
		id, err := Key{Clean: []byte(secrets[0])}.Member(name, others...)
		if err != nil {
			t.Fatal(err)
		}
		return id
	}
	for _, c := range []struct {
		what string
		a, b []string
		ok   bool
	}{
		{"one accepts the new one too", []string{"old"}, []string{"old", "new"}, true},
		{"one has changed", []string{"old", "new"}, []string{"new", "old"}, true},
		{"one has forgotten the old one", []string{"new", "old"}, []string{"new"}, true},
		{"one has not begun", []string{"old"}, []string{"new", "old"}, true},
		{"they share only their second ones", []string{"a", "old"}, []string{"b", "old"}, true},
		{"they share none", []string{"a", "old"}, []string{"b", "new"}, false},
	} {
		a, b := node("pg1", c.a...), node("pg2", c.b...)
		_, cerr, serr := handshake(t, b.ServerTLS(), a.ClientTLS("pg2"))
		_, cback, sback := handshake(t, a.ServerTLS(), b.ClientTLS("pg1"))
		if ok := cerr == nil && serr == nil && cback == nil && sback == nil; ok != c.ok {
			t.Errorf("%s: %v %v, %v %v", c.what, cerr, serr, cback, sback)
		}
	}
}

func postgres(t *testing.T, seed string, names ...string) (PostgresFiles, *x509.Certificate) {
	t.Helper()
	f, err := PostgresOf(cluster.KeySeed{Generation: 1, Seed: seed}, names...)
	if err != nil {
		t.Fatal(err)
	}
	block, _ := pem.Decode(f.Cert)
	cert, err := x509.ParseCertificate(block.Bytes)
	if err != nil {
		t.Fatal(err)
	}
	return f, cert
}

func TestPostgresFiles(t *testing.T) {
	f, cert := postgres(t, "s", "pg1", "localhost", "127.0.0.1")
	if _, err := tls.X509KeyPair(f.Cert, f.Key); err != nil {
		t.Fatal(err)
	}
	if cert.SignatureAlgorithm != x509.ECDSAWithSHA256 {
		t.Fatalf("signature algorithm %s", cert.SignatureAlgorithm)
	}
	other, _ := postgres(t, "s", "pg2")
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(other.CA)
	for _, n := range []string{"pg1", "localhost", "127.0.0.1"} {
		if _, err := cert.Verify(x509.VerifyOptions{Roots: roots, DNSName: n}); err != nil {
			t.Errorf("%s: %v", n, err)
		}
	}
	if _, err := cert.Verify(x509.VerifyOptions{Roots: roots, DNSName: "pg2"}); err == nil {
		t.Error("the certificate of pg1 is good for pg2")
	}
}

// TestPostgresKeyDoesNotAuthenticateMember: Postgres' key, read from a volume, does not authenticate a member, even if
// the seed were the secret.
func TestPostgresKeyDoesNotAuthenticateMember(t *testing.T) {
	f, _ := postgres(t, "s", "pg2")
	pair, err := tls.X509KeyPair(f.Cert, f.Key)
	if err != nil {
		t.Fatal(err)
	}
	a := identity(t, "s", "pg1")
	thief := &tls.Config{InsecureSkipVerify: true, Certificates: []tls.Certificate{pair}}
	if _, _, serr := handshake(t, a.ServerTLS(), thief); serr == nil {
		t.Fatal("Postgres' certificate was accepted for a link")
	}
	if _, cerr, _ := handshake(t, &tls.Config{Certificates: []tls.Certificate{pair}}, a.ClientTLS("pg2")); cerr == nil {
		t.Fatal("a node took Postgres' certificate for a member's")
	}
}

// TestClocksDoNotMatter: a machine without a clock battery starts in 1970, and another may be anywhere.
func TestClocksDoNotMatter(t *testing.T) {
	a := identity(t, "s", "pg1")
	for _, c := range []*tls.Config{a.ServerTLS(), a.ClientTLS("pg1")} {
		if at := c.Time(); at.Before(a.leaf.Leaf.NotBefore) || at.After(a.leaf.Leaf.NotAfter) || !at.Equal(c.Time()) {
			t.Fatalf("certificates are checked as of %s", at)
		}
	}
	f, cert := postgres(t, "s", "pg1")
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(f.CA)
	for _, at := range []time.Time{time.Unix(1, 0), time.Date(2098, 1, 1, 0, 0, 0, 0, time.UTC)} {
		if _, err := cert.Verify(x509.VerifyOptions{Roots: roots, CurrentTime: at}); err != nil {
			t.Errorf("at %s: %v", at, err)
		}
	}
}

func TestDerive(t *testing.T) {
	a, _ := derive([]byte("s"), "replication", 32)
	b, _ := derive([]byte("s"), "replication", 32)
	c, _ := derive([]byte("s"), "other", 32)
	d, _ := derive([]byte("t"), "replication", 32)
	if !bytes.Equal(a, b) || bytes.Equal(a, c) || bytes.Equal(a, d) || len(a) != 32 {
		t.Fatal("derivation is not a function of secret and label")
	}
	if _, err := derive(nil, "x", 32); err == nil {
		t.Fatal("an empty secret was accepted")
	}
}

// TestStretch: the expected value was computed with hashlib.pbkdf2_hmac of Python, independently of this code. It must never
// change: nodes of two versions would not know each other.
func TestStretch(t *testing.T) {
	got, err := Stretch([]byte("pencil"))
	if err != nil {
		t.Fatal(err)
	}
	if s := hex.EncodeToString(got); s != "18fad9b8d11b16766a545e3b2ff887026ec445a64dff0ae28cc3cd9836b79277" {
		t.Fatalf("got %s", s)
	}
	if _, err := Stretch(nil); err == nil {
		t.Fatal("an empty secret was accepted")
	}
}
