// SPDX-License-Identifier: Apache-2.0

package certfile

import (
	"crypto/tls"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/config/certs"
	"github.com/pgquorum/pgquorum/internal/textfile"
)

func issue(t *testing.T, name string) (cert, key string) {
	files, err := certs.PostgresOf(cluster.KeySeed{Generation: 1, Seed: name}, name)
	if err != nil {
		t.Fatal(err)
	}
	return string(files.Cert), string(files.Key)
}

func write(t *testing.T, dir, cert, key string) Pair {
	p := Pair{filepath.Join(dir, "cert.pem"), filepath.Join(dir, "key.pem")}
	if err := errors.Join(os.WriteFile(p.Cert, []byte(cert), 0o600), os.WriteFile(p.Key, []byte(key), 0o600)); err != nil {
		t.Fatal(err)
	}
	return p
}

func TestLoad(t *testing.T) {
	cert, key := issue(t, "a")
	other, otherKey := issue(t, "b")
	windows := func(s string) string { return "\ufeff" + strings.ReplaceAll(s, "\n", "\r\n") }
	for _, c := range []struct{ name, cert, key, want string }{
		{"one file", key + cert, key + cert, ""},
		{"from Windows", windows(cert) + windows(other), windows(key), ""},
		{"from PowerShell", textfile.EncodeLike("\xff\xfe", cert), textfile.EncodeLike("\xff\xfe", key), ""},
		{"empty", "", key, "must begin with"},
		{"swapped", key, cert, "switched"},
		{"another key", cert, otherKey, "does not match"},
		{"half a chain", cert + other[:100], key, "incomplete"},
		{"encrypted", cert, "Proc-Type: 4,ENCRYPTED", "passphrase"},
	} {
		_, err := write(t, t.TempDir(), c.cert, c.key).Load()
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v, want %q", c.name, err, c.want)
		}
	}
	if _, err := (Pair{Cert: filepath.Join(t.TempDir(), "absent")}).Load(); err == nil || !strings.Contains(err.Error(), "mount") {
		t.Errorf("without a file: %v", err)
	}
}

// TestInterruptedRenewal: the old certificate stays until the new one has its key, and the log says so once.
func TestInterruptedRenewal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old, oldKey := issue(t, "old")
		next, nextKey := issue(t, "next")
		var used []string
		var log strings.Builder
		dir, use := t.TempDir(), func(c *tls.Certificate) { used = append(used, c.Leaf.DNSNames[0]) }
		if err := write(t, dir, old, oldKey).Follow(t.Context(), use, slog.New(slog.NewTextHandler(&log, nil))); err != nil {
			t.Fatal(err)
		}
		for _, key := range []string{oldKey, nextKey} {
			write(t, dir, next, key)
			synctest.Sleep(3 * pollInterval)
		}
		if !slices.Equal(used, []string{"old", "next"}) || strings.Count(log.String(), "WARN") != 1 {
			t.Errorf("used %v, and logged:\n%s", used, &log)
		}
	})
}
