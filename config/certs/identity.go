// SPDX-License-Identifier: Apache-2.0

package certs

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/hex"
	"fmt"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// The two ends of a link authenticate each other by TLS, under an authority that each derives from a shared secret
// (authority.go). The secret is "stretched" first, by a slow hash that makes guessing expensive.
//
// While a secret is being changed, an end knows several, and two ends must link if they have any in common
// (PROTOCOL 9.17):
//
//   - A server shows one certificate, together with its authority's certificate as signed by each of its other
//     authorities.
//   - A client may send no such chain. So the server announces its authorities by "markers", made-up CA names in its
//     certificate request, and the client picks its certificate from one of those.

// Identity is the certificate that one end of a link presents, and the CAs that it trusts. It is immutable and safe for
// concurrent use.
type Identity struct {
	roots *x509.CertPool
	own   *authority
	leaf  tls.Certificate

	// With these, two ends link if they have any secret in common.
	crossCerts [][]byte     // own, signed by each other authority
	choices    []clientCert // one for each authority
}

// clientCert is for servers that announce marker.
type clientCert struct {
	marker string
	cert   *tls.Certificate
}

// Key is a stretched secret, in two spellings: byte for byte, with any carriage return or quotes, and cleaned of those.
// An Identity links with both. Its certificate is derived from the verbatim spelling, as that of 0.4.0 is, and it also
// proves that it knows the clean one.
type Key struct {
	Clean    []byte
	Verbatim []byte // nil: the same
}

// StretchKey stretches both spellings of a secret. verbatim is empty if there is only one.
func StretchKey(clean, verbatim string) (k Key, err error) {
	if k.Clean, err = Stretch([]byte(clean)); err == nil && verbatim != "" {
		k.Verbatim, err = Stretch([]byte(verbatim))
	}
	return k, err
}

// Fingerprint identifies the key, and reveals no more than its certificates do. That of no key is empty.
func (k Key) Fingerprint() string {
	sum, _ := derive(k.Clean, "fingerprint", 8)
	return hex.EncodeToString(sum)
}

// Member signs a certificate for name with the authority of the secret, and accepts members of it and of the others.
func (k Key) Member(name cluster.NodeName, others ...Key) (*Identity, error) {
	return k.identity("members", name, others)
}

// Gateway is Member for one end of a link between a node and a gateway. Its certificate is not accepted for a link
// between members.
func (k Key) Gateway(name cluster.NodeName, others ...Key) (*Identity, error) {
	return k.identity("gateways", name, others)
}

func (k Key) identity(purpose string, name cluster.NodeName, others []Key) (*Identity, error) {
	var secrets [][]byte
	for _, key := range append([]Key{k}, others...) {
		if key.Verbatim != nil {
			secrets = append(secrets, key.Verbatim)
		}
		secrets = append(secrets, key.Clean)
	}
	return newIdentity(purpose, name, secrets[0], secrets[1:]...)
}

func newIdentity(purpose string, name cluster.NodeName, secret []byte, others ...[]byte) (*Identity, error) {
	if name == "" {
		return nil, fmt.Errorf("make certificates: empty node name")
	}
	id := &Identity{roots: x509.NewCertPool()}
	for _, s := range append([][]byte{secret}, others...) {
		a, err := newAuthority(purpose, s)
		if err == nil {
			err = id.add(a, name)
		}
		if err != nil {
			return nil, err
		}
	}
	return id, nil
}

// add accepts an authority. The first one becomes the identity's own.
func (id *Identity) add(a *authority, name cluster.NodeName) error {
	der, key, err := a.sign([]string{string(name)}, x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth)
	if err != nil {
		return err
	}
	cert := tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}
	if cert.Leaf, err = x509.ParseCertificate(der); err != nil {
		return fmt.Errorf("read own certificate: %w", err)
	}
	// All authorities of a purpose have the same name.
	marker, err := asn1.Marshal(pkix.Name{CommonName: hex.EncodeToString(a.cert.SubjectKeyId)}.ToRDNSequence())
	if err != nil {
		return fmt.Errorf("name the authority: %w", err)
	}
	id.roots.AddCert(a.cert)
	id.choices = append(id.choices, clientCert{string(marker), &cert})
	if id.own == nil {
		id.own, id.leaf = a, cert
		return nil
	}
	cross, err := a.crossSign(id.own)
	id.crossCerts = append(id.crossCerts, cross)
	return err
}

// ServerTLS is for listeners. It accepts only certificates of the same purpose, which hold the names of their owners.
func (id *Identity) ServerTLS() *tls.Config {
	c := id.config()
	c.ClientAuth, c.ClientCAs, c.VerifyPeerCertificate = tls.RequireAnyClientCert, id.roots.Clone(), id.verifyClient
	for _, choice := range id.choices { // this pool is only announced: verifyClient has its own
		c.ClientCAs.AddCert(&x509.Certificate{Raw: []byte(choice.marker), RawSubject: []byte(choice.marker)})
	}
	c.Certificates[0].Certificate = slices.Concat(id.leaf.Certificate, id.crossCerts)
	return c
}

// verifyClient accepts a single certificate and no chain. crypto/tls would try all that an unauthenticated client
// sends: a hundred take 0.2 s of CPU time, which lease renewal needs.
func (id *Identity) verifyClient(chain [][]byte, _ [][]*x509.Certificate) error {
	leaf, err := x509.ParseCertificate(chain[0])
	if len(chain) > 1 {
		err = fmt.Errorf("client sent %d certificates, want 1", len(chain))
	}
	if err == nil {
		_, err = leaf.Verify(x509.VerifyOptions{Roots: id.roots, CurrentTime: verificationTime(), KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}})
	}
	if err != nil {
		return &tls.CertificateVerificationError{Err: err}
	}
	return nil
}

// verificationTime is the fixed time at which certificates are verified, because the host's clock may be wrong.
func verificationTime() time.Time { return validFrom.AddDate(1, 0, 0) }

// ClientTLS is for dialling the node called peer. With an empty peer the caller must set ServerName before use;
// crypto/tls refuses to connect otherwise.
func (id *Identity) ClientTLS(peer cluster.NodeName) *tls.Config {
	c := id.config()
	c.RootCAs, c.ServerName = id.roots, string(peer)
	if len(id.choices) > 1 {
		c.GetClientCertificate = id.clientCertificate
	}
	return c
}

// clientCertificate chooses a secret that the server knows, because a server takes no chain.
func (id *Identity) clientCertificate(asked *tls.CertificateRequestInfo) (*tls.Certificate, error) {
	for _, choice := range id.choices {
		if slices.ContainsFunc(asked.AcceptableCAs, func(name []byte) bool { return string(name) == choice.marker }) {
			return choice.cert, nil
		}
	}
	return &id.leaf, nil
}

func (id *Identity) config() *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13, Certificates: []tls.Certificate{id.leaf}, SessionTicketsDisabled: true, Time: verificationTime,
	}
}
