// SPDX-License-Identifier: Apache-2.0

package certs

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"math/big"
	"net"
	"strconv"
	"time"
)

// A cluster needs certificate authorities, but nobody should have to create or distribute their keys. So an authority's
// key is derived from a secret that the nodes already share, and each node signs its own certificates with it. The
// "purpose", such as links between members or the server certificates of Postgres, goes into the derivation, so a
// certificate for one is worthless for another.

const (
	scalarLen       = 32
	maxCAAttempts   = 8
	purposePostgres = "postgres"
)

// validFrom and validUntil hold for every certificate, so that none depends on a host's clock being right.
var (
	validFrom  = time.Date(1970, 1, 1, 0, 0, 0, 0, time.UTC)
	validUntil = time.Date(2099, 12, 31, 23, 59, 59, 0, time.UTC)
)

// authority is the CA for one purpose. It is derived from a secret, so every holder of the secret has the same one.
type authority struct {
	key  *ecdsa.PrivateKey
	cert *x509.Certificate // its bytes differ from start to start, because an ECDSA signature is random; key and name do not
}

func newAuthority(purpose string, root []byte) (*authority, error) {
	return newNamedAuthority(purpose, purpose, root)
}

func newNamedAuthority(purpose, name string, root []byte) (*authority, error) {
	key, err := authorityKey(purpose, root)
	if err != nil {
		return nil, err
	}
	point, err := key.PublicKey.Bytes()
	if err != nil {
		return nil, fmt.Errorf("encode the authority's key: %w", err)
	}
	sum := sha256.Sum256(point)
	t := template("pgquorum " + name)
	// The serial number and the key id depend on the key only, so that two nodes' copies are interchangeable.
	t.SerialNumber = new(big.Int).SetBytes(sum[:15])
	t.SubjectKeyId = sum[:20]
	t.IsCA = true
	t.BasicConstraintsValid = true
	t.MaxPathLenZero = purpose == purposePostgres
	if !t.MaxPathLenZero {
		t.MaxPathLen = 1 // see crossSign
	}
	t.KeyUsage = x509.KeyUsageCertSign | x509.KeyUsageCRLSign
	der, err := x509.CreateCertificate(rand.Reader, t, t, &key.PublicKey, key)
	if err != nil {
		return nil, fmt.Errorf("sign the authority's certificate: %w", err)
	}
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, fmt.Errorf("read the authority's certificate: %w", err)
	}
	return &authority{key: key, cert: cert}, nil
}

// crossSign signs another authority's certificate, so that peers that trust a also accept what other has signed.
func (a *authority) crossSign(other *authority) ([]byte, error) {
	t := *other.cert
	t.AuthorityKeyId, t.MaxPathLen, t.MaxPathLenZero = a.cert.SubjectKeyId, 0, true
	der, err := x509.CreateCertificate(rand.Reader, &t, a.cert, &other.key.PublicKey, a.key)
	if err != nil {
		return nil, fmt.Errorf("sign the certificate of another authority: %w", err)
	}
	return der, nil
}

// authorityKey derives the key. A scalar out of range has a chance of 2^-32, and the next label is tried then, which is the
// same on every node.
func authorityKey(purpose string, root []byte) (*ecdsa.PrivateKey, error) {
	var err error
	for i := range maxCAAttempts {
		var raw []byte
		if raw, err = derive(root, "authority/"+purpose+"/"+strconv.Itoa(i), scalarLen); err != nil {
			return nil, err
		}
		var key *ecdsa.PrivateKey
		if key, err = ecdsa.ParseRawPrivateKey(elliptic.P256(), raw); err == nil {
			return key, nil
		}
	}
	return nil, fmt.Errorf("derive the authority's key: %w", err)
}

// sign generates a fresh key and a certificate for it; the first name is also the subject.
func (a *authority) sign(names []string, uses ...x509.ExtKeyUsage) ([]byte, *ecdsa.PrivateKey, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, nil, fmt.Errorf("generate key: %w", err)
	}
	serial := make([]byte, 15)
	if _, err := rand.Read(serial); err != nil {
		return nil, nil, fmt.Errorf("generate serial number: %w", err)
	}
	t := template(names[0])
	t.SerialNumber = new(big.Int).SetBytes(serial)
	t.KeyUsage = x509.KeyUsageDigitalSignature
	t.ExtKeyUsage = uses
	t.BasicConstraintsValid = true
	for _, n := range names {
		if ip := net.ParseIP(n); ip != nil {
			t.IPAddresses = append(t.IPAddresses, ip)
			continue
		}
		t.DNSNames = append(t.DNSNames, n)
	}
	der, err := x509.CreateCertificate(rand.Reader, t, a.cert, &key.PublicKey, a.key)
	if err != nil {
		return nil, nil, fmt.Errorf("sign certificate for %s: %w", names[0], err)
	}
	return der, key, nil
}

func template(cn string) *x509.Certificate {
	return &x509.Certificate{
		Subject:   pkix.Name{CommonName: cn, Organization: []string{"pgquorum"}},
		NotBefore: validFrom, NotAfter: validUntil,
		SignatureAlgorithm: x509.ECDSAWithSHA256,
	}
}

func pemBlock(kind string, der []byte) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der})
}
