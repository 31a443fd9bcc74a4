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

// stored is what Postgres stores of a password, and the key with which a client proves that it has it.
func stored(t *testing.T, password string) (Verifier, []byte) {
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

// TestLogIn: the key that a client's proof reveals is the client's, and opens no connection that somebody else has put between.
func TestLogIn(t *testing.T) {
	v, key := stored(t, "secret")
	for _, c := range []struct {
		name            string
		client, offered []byte // the certificate that the client sees, and that of the server
		mechanism       string
		password        string
		fails           error
	}{
		{"in the clear", nil, nil, Scram, "secret", nil},
		{"bound to TLS", []byte("a"), []byte("a"), ScramPlus, "secret", nil},
		{"somebody stands between", []byte("a"), []byte("b"), ScramPlus, "secret", errDialogue},
		{"wrong password", nil, nil, Scram, "guess", ErrPassword},
	} {
		theirs, theirKey := stored(t, c.password)
		got, err := dialogue(&Login{Verifier: theirs, Key: theirKey, Binding: c.client}, &Check{Verifier: v, Binding: c.offered}, c.mechanism)
		if !errors.Is(err, c.fails) || err == nil && string(got) != string(key) {
			t.Errorf("%s: key %x, error %v", c.name, got, err)
		}
	}
	nobody := Nobody("bob", []byte("x"))
	if _, err := dialogue(&Login{Verifier: nobody, Key: key}, &Check{Verifier: nobody}, Scram); !errors.Is(err, ErrPassword) {
		t.Errorf("nobody: %v", err)
	}
	if _, err := (&Check{Verifier: v, Binding: []byte("a")}).Begin(Scram, []byte("y,,n=,r=x")); err == nil {
		t.Error("a client that was kept from binding its login to TLS is let in")
	}
	if _, _, err := (&Login{Verifier: v, Key: key, Binding: []byte("a")}).Begin([]string{Scram}); err == nil {
		t.Error("a server that hides that it can bind the login to TLS is spoken to")
	}
	if _, err := ParseVerifier("md5aa"); err == nil {
		t.Error("an md5 hash is taken for a verifier")
	}
}

func dialogue(l *Login, c *Check, want string) ([]byte, error) {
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

// TestProofOutOfTurn: before the gateway knows a verifier, anybody can sign for it. That must not count for the login that follows.
func TestProofOutOfTurn(t *testing.T) {
	for _, challenged := range []bool{false, true} {
		l := &Login{}
		if challenged {
			_, _ = l.Prove(nil)
		}
		_ = l.Check([]byte("v=" + base64.StdEncoding.EncodeToString(mac(nil, l.said))))
		l.Verifier, l.Key = stored(t, "secret")
		if _, _, err := l.Begin([]string{Scram}); err != nil || l.proved {
			t.Errorf("challenged %t: proved %t, %v", challenged, l.proved, err)
		}
	}
}

// TestMovedBoundary: both ends sign their messages with nothing but commas between them. Somebody between them adds an unbound answer to the
// challenge, and gives the server the real answer as if it were an extension. Then both sign the same text, and the login is bound to nothing.
func TestMovedBoundary(t *testing.T) {
	v, key := stored(t, "secret")
	l, server := &Login{Verifier: v, Key: key, Binding: []byte("false")}, &Check{Verifier: v, Binding: []byte("true")}
	if _, _, err := l.Begin(server.Mechanisms()); err != nil {
		t.Fatal(err)
	}
	challenge, err := server.Begin(Scram, []byte("n,,"+l.bare))
	if err != nil {
		t.Fatal(err)
	}
	unbound := "c=biws,r=" + attribute(string(challenge), "r")
	if _, err := l.Prove([]byte(string(challenge) + "," + unbound)); !errors.Is(err, errDialogue) {
		t.Errorf("the gateway signs a challenge with something behind it: %v", err)
	}
	without := unbound + ",c=Ym91bmQ=,r=x" // a driver that has signed it
	proof := xor(key, mac(v.stored, l.bare+","+string(challenge)+","+without))
	if _, _, err := server.End([]byte(without + proofKey + base64.StdEncoding.EncodeToString(proof))); !errors.Is(err, errDialogue) {
		t.Errorf("the gateway takes an answer with something behind it: %v", err)
	}
}
