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

// The ways to log in that a gateway can repeat.
const (
	Scram     = "SCRAM-SHA-256"
	ScramPlus = "SCRAM-SHA-256-PLUS" // bound to the connection's TLS
)

const (
	binds    = "p=tls-server-end-point,," // how the messages of ScramPlus begin
	proofKey = ",p="
)

var (
	errDialogue = errors.New("the messages of the login do not fit together")
	// ErrPassword says that the proof is wrong.
	ErrPassword = errors.New("password authentication failed")
)

// Verifier is what Postgres stores of a password. Who has it can check a password, and cannot log in with it.
type Verifier struct {
	iterations, salt string
	stored, server   []byte
}

// ParseVerifier reads the form in which Postgres stores it.
func ParseVerifier(s string) (Verifier, error) {
	parts := strings.Split(s, "$")
	if len(parts) != 3 || parts[0] != Scram {
		return Verifier{}, errors.New("this password is not stored for SCRAM")
	}
	var v Verifier
	var stored, server string
	v.iterations, v.salt, _ = strings.Cut(parts[1], ":")
	stored, server, _ = strings.Cut(parts[2], ":")
	var errs [2]error
	v.stored, errs[0] = base64.StdEncoding.DecodeString(stored)
	v.server, errs[1] = base64.StdEncoding.DecodeString(server)
	if err := errors.Join(errs[:]...); err != nil || len(v.stored) != sha256.Size || len(v.server) != sha256.Size || v.salt == "" {
		return Verifier{}, errors.New("the stored password is damaged")
	}
	return v, nil
}

// Nobody is a verifier for a user without one. Its dialogue looks the same each time, and no password fits.
func Nobody(user string, secret []byte) Verifier {
	return Verifier{
		iterations: "4096", salt: base64.StdEncoding.EncodeToString(mac(secret, "salt "+user)[:16]),
		stored: mac(secret, "stored "+user), server: mac(secret, "server "+user),
	}
}

// challenge is the server's first message. It and its answer must have exactly this form, without extensions. Both are signed with only a comma
// between them, so somebody who may add to them can move the boundary, and make the channel binding look like an extension.
func (v Verifier) challenge(nonce string) string {
	return "r=" + nonce + ",s=" + v.salt + ",i=" + v.iterations
}

// answerTo is the client's last message, without its proof.
func answerTo(challenge, channel string) string {
	return "c=" + base64.StdEncoding.EncodeToString([]byte(channel)) + ",r=" + attribute(challenge, "r")
}

// Binding is what ScramPlus binds a login to: a digest of the server's certificate. Nil: the certificate has none.
func Binding(cert *x509.Certificate) []byte {
	switch cert.SignatureAlgorithm { //nolint:exhaustive // all others use SHA-256, also those that are older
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

// Check is the server's part of a login.
type Check struct {
	Verifier Verifier
	Binding  []byte // of the certificate that the client sees; nil: it uses no TLS

	bare, first, channel string
}

// Mechanisms are those that the client may choose from.
func (c *Check) Mechanisms() []string {
	if c.Binding != nil {
		return []string{ScramPlus, Scram}
	}
	return []string{Scram}
}

// Begin answers the client's first message.
func (c *Check) Begin(mechanism string, message []byte) ([]byte, error) {
	header, bare, found := strings.Cut(string(message), ",,")
	header += ",,"
	nonce := attribute(bare, "r")
	c.channel = header
	switch {
	case !found || nonce == "":
		return nil, errDialogue
	case mechanism == ScramPlus && c.Binding != nil && header == binds:
		c.channel += string(c.Binding)
	case mechanism != Scram || header != "n,," && header != "y,,":
		return nil, errDialogue
	case header == "y,," && c.Binding != nil: // it knows ScramPlus, and somebody has hidden from it that we do too
		return nil, errors.New("SCRAM channel binding negotiation error")
	}
	c.bare = bare
	c.first = c.Verifier.challenge(nonce + random())
	return []byte(c.first), nil
}

// End checks the client's proof. It returns the answer, and the key that the proof reveals: who has it can log in as this user, until the
// password changes.
func (c *Check) End(message []byte) (answer, key []byte, err error) {
	without, proof64, found := strings.Cut(string(message), proofKey)
	if !found || without != answerTo(c.first, c.channel) {
		return nil, nil, errDialogue
	}
	proof, err := base64.StdEncoding.DecodeString(proof64)
	if err != nil || len(proof) != sha256.Size {
		return nil, nil, errDialogue
	}
	said := c.bare + "," + c.first + "," + without
	key = xor(proof, mac(c.Verifier.stored, said))
	if sum := sha256.Sum256(key); !hmac.Equal(sum[:], c.Verifier.stored) {
		return nil, nil, ErrPassword
	}
	return []byte("v=" + base64.StdEncoding.EncodeToString(mac(c.Verifier.server, said))), key, nil
}

// Login is the client's part of a login, with the key instead of the password.
type Login struct {
	Verifier Verifier
	Key      []byte
	Binding  []byte // of the certificate that the server has shown; nil: no TLS

	header, bare, said string
	proved             bool // the server knows the password's verifier
}

// Begin picks one of the server's mechanisms, and makes the first message.
func (l *Login) Begin(mechanisms []string) (mechanism string, message []byte, err error) {
	mechanism, l.header = Scram, "n,,"
	if l.Binding != nil {
		mechanism, l.header = ScramPlus, binds
	}
	if !slices.Contains(mechanisms, mechanism) { // somebody between us and a server with TLS would hide ScramPlus
		return "", nil, errors.New("the server does not offer " + mechanism)
	}
	l.bare, l.said, l.proved = "n=,r="+random(), "", false
	return mechanism, []byte(l.header + l.bare), nil
}

// Prove answers the server's first message.
func (l *Login) Prove(first []byte) ([]byte, error) {
	f := string(first)
	switch {
	case l.bare == "" || !strings.HasPrefix(attribute(f, "r"), attribute(l.bare, "r")):
		return nil, errDialogue
	case attribute(f, "s") != l.Verifier.salt || attribute(f, "i") != l.Verifier.iterations:
		return nil, ErrPassword // it was changed, or has expired
	case f != l.Verifier.challenge(attribute(f, "r")):
		return nil, errDialogue
	}
	channel := l.header
	if l.header == binds {
		channel += string(l.Binding)
	}
	without := answerTo(f, channel)
	l.said = l.bare + "," + f + "," + without
	return []byte(without + proofKey + base64.StdEncoding.EncodeToString(xor(l.Key, mac(l.Verifier.stored, l.said)))), nil
}

// Check makes sure that the server knows the password's verifier, so that it is no stranger.
func (l *Login) Check(last []byte) error {
	if l.said == "" || !bytes.Equal(last, []byte("v="+base64.StdEncoding.EncodeToString(mac(l.Verifier.server, l.said)))) {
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

func random() string { return rand.Text() }

// attribute is a value of a list such as r=...,s=...
func attribute(list, name string) string {
	for _, a := range strings.Split(list, ",") {
		if value, found := strings.CutPrefix(a, name+"="); found {
			return value
		}
	}
	return ""
}
