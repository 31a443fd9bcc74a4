// SPDX-License-Identifier: Apache-2.0

package pgconfig

import (
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"math/big"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestCertificateWithoutDigest: its signature has no digest of its own, so that channel binding cannot work
// (PROTOCOL 12.2.c).
func TestCertificateWithoutDigest(t *testing.T) {
	tmpl := &x509.Certificate{SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "x"}}
	public, private, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	short, err := x509.CreateCertificate(rand.Reader, tmpl, tmpl, public, private)
	if err != nil {
		t.Fatal(err)
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	good, err := x509.CreateCertificate(rand.Reader, tmpl, tmpl, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	// Go cannot sign by Ed448, whose number in a certificate is one more than that of Ed25519.
	long := []byte(strings.ReplaceAll(string(short), "\x06\x03\x2b\x65\x70", "\x06\x03\x2b\x65\x71"))
	for name, c := range map[string]struct {
		der []byte
		ok  bool
	}{"ed25519": {short, false}, "ed448": {long, false}, "ecdsa": {good, true}} {
		path := filepath.Join(t.TempDir(), "server.crt")
		if err := os.WriteFile(path, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.der}), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := checkCertificate(path); (err == nil) != c.ok {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestOwnCertificateFiles(t *testing.T) {
	for _, c := range []struct {
		settings string
		inData   bool // there is a server.crt
		want     string
	}{
		{"", false, " "},
		{"", true, " "},
		{"ssl = on", false, " "},
		{"ssl = on", true, "DATA/server.crt DATA/server.key"},
		{"ssl_cert_file = '/tls/c'\nssl_key_file = 'k'", false, "/tls/c DATA/k"},
		{"ssl = off\nssl_cert_file = '/tls/c'", true, " "},
	} {
		dir := t.TempDir()
		err := os.WriteFile(filepath.Join(dir, "postgresql.conf"), []byte(c.settings+"\n"), 0o600)
		if err == nil && c.inData {
			err = os.WriteFile(filepath.Join(dir, "server.crt"), nil, 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
		m := New(&muteServer{}, Options{DataDir: dir})
		cert, key := m.OwnCertificateFiles()
		m.Close()
		if got := strings.ReplaceAll(cert+" "+key, dir, "DATA"); got != c.want {
			t.Errorf("%+v: %q", c, got)
		}
	}
}
