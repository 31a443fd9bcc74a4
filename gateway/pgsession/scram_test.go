// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"crypto/pbkdf2"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"testing"
)

// scramSecrets returns a password's SCRAM verifier and ClientKey.
func scramSecrets(t *testing.T, password string) (Verifier, []byte) {
	t.Helper()
	salt := []byte("0123456789abcdef")
	salted, err := pbkdf2.Key(sha256.New, password, salt, 4096, sha256.Size)
	if err != nil {
		t.Fatal(err)
	}
	key := mac(salted, "Client Key")
	sum := sha256.Sum256(key)
	b64 := base64.StdEncoding.EncodeToString
	v, err := ParseVerifier(fmt.Sprintf("SCRAM-SHA-256$4096:%s$%s:%s", b64(salt), b64(sum[:]), b64(mac(salted, "Server Key"))))
	if err != nil {
		t.Fatal(err)
	}
	return v, key
}

// TestLogIn: a client's proof yields its ClientKey, and channel binding defeats a man in the middle.
func TestLogIn(t *testing.T) {
	v, key := scramSecrets(t, "secret")
	for _, c := range []struct {
		name            string
		client, offered []byte // the certificate that the client sees, and that of the server
		mechanism       string
		password        string
		fails           error
	}{
		{"in the clear", nil, nil, Scram, "secret", nil},
		{"bound to TLS", []byte("a"), []byte("a"), ScramPlus, "secret", nil},
		{"somebody stands between", []byte("a"), []byte("b"), ScramPlus, "secret", errMalformedSCRAM},
		{"wrong password", nil, nil, Scram, "guess", ErrPassword},
	} {
		theirs, theirKey := scramSecrets(t, c.password)
		got, err := runExchange(&SCRAMClient{Verifier: theirs, Key: theirKey, Binding: c.client}, &SCRAMServer{Verifier: v, Binding: c.offered}, c.mechanism)
		if !errors.Is(err, c.fails) || err == nil && string(got) != string(key) {
			t.Errorf("%s: key %x, error %v", c.name, got, err)
		}
	}
	nobody := MockVerifier("bob", []byte("x"))
	if _, err := runExchange(&SCRAMClient{Verifier: nobody, Key: key}, &SCRAMServer{Verifier: nobody}, Scram); !errors.Is(err, ErrPassword) {
		t.Errorf("nobody: %v", err)
	}
	if _, err := (&SCRAMServer{Verifier: v, Binding: []byte("a")}).Begin(Scram, []byte("y,,n=,r=x")); err == nil {
		t.Error("a client that was kept from binding its login to TLS is let in")
	}
	if _, _, err := (&SCRAMClient{Verifier: v, Key: key, Binding: []byte("a")}).Begin([]string{Scram}); err == nil {
		t.Error("a server that hides that it can bind the login to TLS is accepted")
	}
	if _, err := ParseVerifier("md5aa"); err == nil {
		t.Error("an md5 hash is taken for a verifier")
	}
}

func runExchange(l *SCRAMClient, c *SCRAMServer, want string) ([]byte, error) {
	mechanism, first, err := l.Begin(c.Mechanisms())
	if err != nil {
		return nil, err
	}
	if mechanism != want {
		return nil, errors.New("the client picks " + mechanism)
	}
	challenge, err := c.Begin(mechanism, first)
	if err != nil {
		return nil, err
	}
	proof, err := l.Prove(challenge)
	if err != nil {
		return nil, err
	}
	last, key, err := c.End(proof)
	if err != nil {
		return nil, err
	}
	return key, l.Check(last)
}

// TestProofOutOfTurn: before the gateway knows a verifier, anybody can sign for it. That must not count for the login
// that follows.
func TestProofOutOfTurn(t *testing.T) {
	for _, challenged := range []bool{false, true} {
		l := &SCRAMClient{}
		if challenged {
			_, _ = l.Prove(nil)
		}
		_ = l.Check([]byte("v=" + base64.StdEncoding.EncodeToString(mac(nil, l.authMessage))))
		l.Verifier, l.Key = scramSecrets(t, "secret")
		if _, _, err := l.Begin([]string{Scram}); err != nil || l.proved {
			t.Errorf("challenged %t: proved %t, %v", challenged, l.proved, err)
		}
	}
}

// TestMovedBoundary: only commas separate the signed messages. A man in the middle appends an unbound response to the
// challenge, and passes the real one to the server as an extension. Both ends then sign the same string, without
// channel binding.
func TestMovedBoundary(t *testing.T) {
	v, key := scramSecrets(t, "secret")
	l, server := &SCRAMClient{Verifier: v, Key: key, Binding: []byte("false")}, &SCRAMServer{Verifier: v, Binding: []byte("true")}
	if _, _, err := l.Begin(server.Mechanisms()); err != nil {
		t.Fatal(err)
	}
	challenge, err := server.Begin(Scram, []byte("n,,"+l.bare))
	if err != nil {
		t.Fatal(err)
	}
	unbound := "c=biws,r=" + attribute(string(challenge), "r")
	if _, err := l.Prove([]byte(string(challenge) + "," + unbound)); !errors.Is(err, errMalformedSCRAM) {
		t.Errorf("the gateway signs a challenge with something behind it: %v", err)
	}
	without := unbound + ",c=Ym91bmQ=,r=x" // a driver that has signed it
	proof := xor(key, mac(v.storedKey, l.bare+","+string(challenge)+","+without))
	if _, _, err := server.End([]byte(without + proofKey + base64.StdEncoding.EncodeToString(proof))); !errors.Is(err, errMalformedSCRAM) {
		t.Errorf("the gateway takes an answer with something behind it: %v", err)
	}
}
