// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"bytes"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"crypto/sha512"
	"crypto/x509"
	"encoding/base64"
	"errors"
	"slices"
	"strings"
)

// Both sides of SCRAM-SHA-256 (RFC 5802), so that a gateway can log in for a client without knowing its password. The
// client's proof is its ClientKey, masked with a value that follows from the verifier. So the gateway, as the client's
// server, learns that key. As a client of Postgres, it can then make a proof for any later challenge.

// The SASL mechanisms that the gateway can repeat.
const (
	Scram     = "SCRAM-SHA-256"
	ScramPlus = "SCRAM-SHA-256-PLUS" // with TLS channel binding
)

const (
	gs2ChannelBinding = "p=tls-server-end-point,," // the GS2 header of ScramPlus
	proofKey          = ",p="
)

var (
	errMalformedSCRAM = errors.New("malformed SCRAM message")
	// ErrPassword reports a wrong client proof.
	ErrPassword = errors.New("password authentication failed")
)

// Verifier is a SCRAM secret as stored in pg_authid. It can check a password, but cannot log in.
type Verifier struct {
	iterations, salt     string
	storedKey, serverKey []byte
}

// ParseVerifier parses the rolpassword format.
func ParseVerifier(s string) (Verifier, error) {
	parts := strings.Split(s, "$")
	if len(parts) != 3 || parts[0] != Scram {
		return Verifier{}, errors.New("the stored password is not a SCRAM verifier")
	}
	var v Verifier
	var stored, server string
	v.iterations, v.salt, _ = strings.Cut(parts[1], ":")
	stored, server, _ = strings.Cut(parts[2], ":")
	var errs [2]error
	v.storedKey, errs[0] = base64.StdEncoding.DecodeString(stored)
	v.serverKey, errs[1] = base64.StdEncoding.DecodeString(server)
	if err := errors.Join(errs[:]...); err != nil || len(v.storedKey) != sha256.Size || len(v.serverKey) != sha256.Size || v.salt == "" {
		return Verifier{}, errors.New("the stored SCRAM verifier is malformed")
	}
	return v, nil
}

// MockVerifier returns a mock verifier for a role that has none. It is stable for each role, and matches no password.
func MockVerifier(user string, secret []byte) Verifier {
	return Verifier{
		iterations: "4096", salt: base64.StdEncoding.EncodeToString(mac(secret, "salt "+user)[:16]),
		storedKey: mac(secret, "stored "+user), serverKey: mac(secret, "server "+user),
	}
}

// WithSalt returns the verifier with another "iterations:salt", unless that is empty.
func (v Verifier) WithSalt(text string) Verifier {
	if iterations, salt, ok := strings.Cut(text, ":"); ok {
		v.iterations, v.salt = iterations, salt
	}
	return v
}

// challenge builds the server-first-message. It and the client-final-message must have exactly this form, without
// extensions. Only a comma separates them in the AuthMessage, so an attacker who can append to them could disguise the
// channel binding as an extension.
func (v Verifier) challenge(nonce string) string {
	return "r=" + nonce + ",s=" + v.salt + ",i=" + v.iterations
}

// clientFinalWithoutProof builds the client-final-message-without-proof.
func clientFinalWithoutProof(challenge, channel string) string {
	return "c=" + base64.StdEncoding.EncodeToString([]byte(channel)) + ",r=" + attribute(challenge, "r")
}

// ChannelBinding returns the tls-server-end-point channel binding data, or nil if the certificate's signature has no hash
// algorithm.
func ChannelBinding(cert *x509.Certificate) []byte {
	switch cert.SignatureAlgorithm { //nolint:exhaustive // all others use SHA-256, including MD5 and SHA-1
	case x509.SHA384WithRSA, x509.ECDSAWithSHA384, x509.SHA384WithRSAPSS:
		sum := sha512.Sum384(cert.Raw)
		return sum[:]
	case x509.SHA512WithRSA, x509.ECDSAWithSHA512, x509.SHA512WithRSAPSS:
		sum := sha512.Sum512(cert.Raw)
		return sum[:]
	case x509.PureEd25519, x509.UnknownSignatureAlgorithm:
		return nil
	}
	sum := sha256.Sum256(cert.Raw)
	return sum[:]
}

// SCRAMServer is the server side of a SCRAM exchange.
type SCRAMServer struct {
	Verifier Verifier
	Binding  []byte // of the certificate that the client sees; nil: no TLS

	bare, first, channel string
}

// Mechanisms returns the mechanisms to offer.
func (c *SCRAMServer) Mechanisms() []string {
	if c.Binding != nil {
		return []string{ScramPlus, Scram}
	}
	return []string{Scram}
}

// Begin answers the client-first-message.
func (c *SCRAMServer) Begin(mechanism string, message []byte) ([]byte, error) {
	header, bare, found := strings.Cut(string(message), ",,")
	header += ",,"
	nonce := attribute(bare, "r")
	c.channel = header
	switch {
	case !found || nonce == "":
		return nil, errMalformedSCRAM
	case mechanism == ScramPlus && c.Binding != nil && header == gs2ChannelBinding:
		c.channel += string(c.Binding)
	case mechanism != Scram || (header != "n,," && header != "y,,"):
		return nil, errMalformedSCRAM
	case header == "y,," && c.Binding != nil: // a downgrade: the client supports ScramPlus, but did not see our offer
		return nil, errors.New("SCRAM channel binding negotiation error")
	}
	c.bare = bare
	c.first = c.Verifier.challenge(nonce + newNonce())
	return []byte(c.first), nil
}

// End verifies the client's proof. It returns the server-final-message and the ClientKey, which logs in as this role
// until the password changes.
func (c *SCRAMServer) End(message []byte) (answer, key []byte, err error) {
	without, proof64, found := strings.Cut(string(message), proofKey)
	if !found || without != clientFinalWithoutProof(c.first, c.channel) {
		return nil, nil, errMalformedSCRAM
	}
	proof, err := base64.StdEncoding.DecodeString(proof64)
	if err != nil || len(proof) != sha256.Size {
		return nil, nil, errMalformedSCRAM
	}
	authMessage := c.bare + "," + c.first + "," + without
	key = xor(proof, mac(c.Verifier.storedKey, authMessage))
	if sum := sha256.Sum256(key); !hmac.Equal(sum[:], c.Verifier.storedKey) {
		return nil, nil, ErrPassword
	}
	return []byte("v=" + base64.StdEncoding.EncodeToString(mac(c.Verifier.serverKey, authMessage))), key, nil
}

// SCRAMClient is the client side of a SCRAM exchange, with the ClientKey in place of the password.
type SCRAMClient struct {
	Verifier Verifier
	Key      []byte
	Binding  []byte // of the server's certificate; nil: no TLS

	header, bare, authMessage string
	proved                    bool // the server's signature was verified
}

// Begin picks a mechanism, and builds the client-first-message.
func (l *SCRAMClient) Begin(mechanisms []string) (mechanism string, message []byte, err error) {
	mechanism, l.header = Scram, "n,,"
	if l.Binding != nil {
		mechanism, l.header = ScramPlus, gs2ChannelBinding
	}
	if !slices.Contains(mechanisms, mechanism) { // a man in the middle would strip ScramPlus
		return "", nil, errors.New("the server does not offer " + mechanism)
	}
	l.bare, l.authMessage, l.proved = "n=,r="+newNonce(), "", false
	return mechanism, []byte(l.header + l.bare), nil
}

// Prove answers the server-first-message.
func (l *SCRAMClient) Prove(first []byte) ([]byte, error) {
	f := string(first)
	switch {
	case l.bare == "" || !strings.HasPrefix(attribute(f, "r"), attribute(l.bare, "r")):
		return nil, errMalformedSCRAM
	case attribute(f, "s") != l.Verifier.salt || attribute(f, "i") != l.Verifier.iterations:
		return nil, ErrPassword // the password was changed, or has expired
	case f != l.Verifier.challenge(attribute(f, "r")):
		return nil, errMalformedSCRAM
	}
	channel := l.header
	if l.header == gs2ChannelBinding {
		channel += string(l.Binding)
	}
	without := clientFinalWithoutProof(f, channel)
	l.authMessage = l.bare + "," + f + "," + without
	return []byte(without + proofKey + base64.StdEncoding.EncodeToString(xor(l.Key, mac(l.Verifier.storedKey, l.authMessage)))), nil
}

// Check verifies the server's signature, which proves that it has the verifier.
func (l *SCRAMClient) Check(last []byte) error {
	if l.authMessage == "" || !bytes.Equal(last, []byte("v="+base64.StdEncoding.EncodeToString(mac(l.Verifier.serverKey, l.authMessage)))) {
		return errors.New("the server does not know the password")
	}
	l.proved = true
	return nil
}

func mac(key []byte, text string) []byte {
	h := hmac.New(sha256.New, key)
	h.Write([]byte(text))
	return h.Sum(nil)
}

func xor(a, b []byte) []byte {
	out := make([]byte, len(a))
	for i := range a {
		out[i] = a[i] ^ b[i]
	}
	return out
}

func newNonce() string { return rand.Text() }

// attribute returns a value from a SCRAM message such as r=...,s=...
func attribute(list, name string) string {
	for a := range strings.SplitSeq(list, ",") {
		if value, found := strings.CutPrefix(a, name+"="); found {
			return value
		}
	}
	return ""
}
