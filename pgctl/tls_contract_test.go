// SPDX-License-Identifier: Apache-2.0

//go:build contract

package pgctl

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"math/big"
	"strings"
	"testing"
	"time"
)

// TestContractCertificateWithoutDigest: with an Ed25519 certificate on the primary nobody can replicate, for libpq
// finds no digest for the channel binding (E55, PROTOCOL 12.2.c).
func TestContractCertificateWithoutDigest(t *testing.T) {
	w := newTestCluster(t)
	public, private, err := ed25519.GenerateKey(rand.Reader)
	w.must(err)
	tmpl := &x509.Certificate{SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "x"}, NotAfter: time.Now().Add(time.Hour)}
	der, err := x509.CreateCertificate(rand.Reader, tmpl, tmpl, public, private)
	w.must(err)
	raw, err := x509.MarshalPKCS8PrivateKey(private)
	w.must(err)
	w.cert = pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
	w.key = pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: raw})
	a, b := w.initPrimary("a", 0xa), w.node("b", 0xb)
	err = b.Clone(w.ctx, a.source(), 0, nil)
	if err == nil || !strings.Contains(err.Error(), "digest") {
		t.Fatalf("cloned over TLS by Ed25519: %v", err)
	}
	t.Log(err)
}
