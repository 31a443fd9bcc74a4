// SPDX-License-Identifier: Apache-2.0

package secrets

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/config/certs"
)

// TestStretchedKeys: the file is used only with the secret that has sealed it, and never shows the key (PROTOCOL 9.17.a).
func TestStretchedKeys(t *testing.T) {
	const first, second = "6d0b1c2f9ae84735b1f06c9d2e7a58434f1be0a97c6d5238", "b7e40c19d5a2f8637c0e9b41a6d3f52e8810c47d92fa6b35"
	dir := t.TempDir()
	path := filepath.Join(dir, "key.stretched")
	stretch := func(secret config.Secret) (key, file []byte) {
		t.Helper()
		k, err := stretchedKeys(dir).stretch("key", secret, "")
		if err != nil {
			t.Fatal(err)
		}
		file, _ = os.ReadFile(path)
		return k.Clean, file
	}
	if _, file := stretch("a long sentence that a person has made up"); file != nil {
		t.Error("the key of a secret that may be guessed is kept")
	}
	want, err := certs.Stretch([]byte(first))
	if err != nil {
		t.Fatal(err)
	}
	key, sealed := stretch(first)
	if !bytes.Equal(key, want) || sealed == nil || bytes.Contains(sealed, want) {
		t.Fatalf("the key is %x, and its file has %x", key, sealed)
	}
	if key, file := stretch(first); !bytes.Equal(key, want) || !bytes.Equal(file, sealed) { // each sealing has its own nonce
		t.Error("the second start has not taken the key from the file")
	}
	if err := os.WriteFile(path, sealed[:len(sealed)-1], 0o600); err != nil {
		t.Fatal(err)
	}
	if key, file := stretch(first); !bytes.Equal(key, want) || len(file) != len(sealed) {
		t.Error("a damaged file is not replaced")
	}
	if key, _ := stretch(second); bytes.Equal(key, want) {
		t.Error("another secret gets the key of the first")
	}
}

// TestUseDir: a node that has left its cluster keeps its keys, and writes none to the volume any more.
func TestUseDir(t *testing.T) {
	volume, container := t.TempDir(), t.TempDir()
	k, err := New("a", config.Config{}, nil, volume, nil)
	if err != nil {
		t.Fatal(err)
	}
	k.UseDir(container)
	if err := k.adopt(&config.Config{Secret: "6d0b1c2f9ae84735b1f06c9d2e7a58434f1be0a97c6d5238"}); err != nil {
		t.Fatal(err)
	}
	onVolume, _ := os.ReadDir(volume)
	inContainer, _ := os.ReadDir(container)
	if len(onVolume) > 0 || len(inContainer) == 0 {
		t.Errorf("the volume has %v, and the container %v", onVolume, inContainer)
	}
}
