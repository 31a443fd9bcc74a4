// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"bytes"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/iotest"

	"filippo.io/age"
)

func newKey(t *testing.T) string {
	t.Helper()
	key, err := age.GenerateX25519Identity()
	if err != nil {
		t.Fatal(err)
	}
	return key.String()
}

func withKeys(t *testing.T, b Bucket, text string) Bucket {
	t.Helper()
	keys, err := parseKeys(text)
	if err != nil {
		t.Fatal(err)
	}
	return encrypted{b, keys}
}

func readAll(t *testing.T, b Bucket, key string) (string, error) {
	t.Helper()
	r, _, err := b.Get(t.Context(), key)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	text, err := io.ReadAll(r)
	return string(text), err
}

// TestEncryption: a private object is stored encrypted with the first key, and read with any.
func TestEncryption(t *testing.T) {
	forEachBackend(t, func(t *testing.T, store Bucket) {
		first, second, secret := newKey(t), newKey(t), strings.Repeat("secret", 30_000)
		put(t, withKeys(t, store, ""), "earlier", "x", Options{Private: true})
		put(t, withKeys(t, store, first+","+second), "public", secret, Options{})
		put(t, withKeys(t, store, first+","+second), "private", secret, Options{Private: true, Size: int64(len(secret))})
		if stored, _ := read(t, store, "private"); strings.Contains(stored, "secret") {
			t.Error("it is stored as it is")
		}
		if stored, _ := read(t, store, "public"); stored != secret {
			t.Error("a public object is changed")
		}
		for key, want := range map[string]string{"earlier": "x", "public": secret, "private": secret} {
			if got, err := readAll(t, withKeys(t, store, second+" "+first), key); err != nil || got != want {
				t.Errorf("%s: %d bytes, %v", key, len(got), err)
			}
		}
		for _, keys := range []string{"", second} {
			if _, err := readAll(t, withKeys(t, store, keys), "private"); !errors.Is(err, ErrNoKey) || !strings.Contains(err.Error(), "private in "+store.String()) {
				t.Errorf("without its key: %v", err)
			}
		}
	})
}

// TestDecryptionErrors: damage is told from a broken connection, and neither passes for the end of the object.
func TestDecryptionErrors(t *testing.T) {
	keys, _ := parseKeys(newKey(t))
	r, _ := age.EncryptReader(bytes.NewReader(content(200_000)), keys.recipient)
	stored, _ := io.ReadAll(r)
	decrypt := func(r io.Reader) error {
		_, err := io.ReadAll(&decrypter{ReadCloser: io.NopCloser(r), identities: keys.identities})
		return err
	}
	broken := errors.New("the connection broke")
	for _, n := range []int{30, 190, 70_000, len(stored) - 1} {
		if err := decrypt(bytes.NewReader(stored[:n])); !errors.Is(err, ErrCorrupt) || errors.Is(err, io.EOF) {
			t.Errorf("cut at %d: %v", n, err)
		}
		if err := decrypt(io.MultiReader(bytes.NewReader(stored[:n]), iotest.ErrReader(broken))); !errors.Is(err, broken) {
			t.Errorf("broken at %d: %v", n, err)
		}
	}
	stored[100_000]++
	if err := decrypt(bytes.NewReader(stored)); !errors.Is(err, ErrCorrupt) {
		t.Errorf("altered: %v", err)
	}
}

func TestKeysAsPeopleSaveThem(t *testing.T) {
	key := newKey(t)
	want, _ := parseKeys(key)
	public := want.recipient.(*age.X25519Recipient).String()
	for _, text := range []string{"\ufeff# created: today\r\n# public key: " + public + "\r\n" + key + "\r\n", strings.ToLower(key), `"` + key + `", '` + newKey(t) + `'`} {
		if got, err := parseKeys(text); err != nil || got.ids[0] != want.ids[0] || !strings.HasSuffix(public, got.ids[0]) {
			t.Errorf("%q: %v, %v", text, got.ids, err)
		}
	}
	hybrid, _ := age.GenerateHybridIdentity()
	if err := CheckKeys(hybrid.String()); err != nil {
		t.Errorf("a post-quantum key: %v", err)
	}
	for text, says := range map[string]string{public: "a public key", key[:60]: "entry 1 ", key + ",hunter2": "entry 2 ", "# nothing": "no secret key"} {
		if err := CheckKeys(text); err == nil || !strings.Contains(err.Error(), says) || strings.Contains(err.Error(), key[20:40]) {
			t.Errorf("%q: %v", text, err)
		}
	}
}
