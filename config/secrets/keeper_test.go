// SPDX-License-Identifier: Apache-2.0

package secrets

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/config/certs"
)

const (
	oldSecret = "6b1f0c9e7a3d5824f6e0b7c1d2a39485"
	newSecret = "f6e0b7c1d2a394856b1f0c9e7a3d5824"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// start returns a keeper, and a function that writes one of its files.
func start(t *testing.T) (*Keeper, func(name, value string) string) {
	dir := t.TempDir()
	write := func(name, value string) string {
		must(t, os.WriteFile(filepath.Join(dir, name), []byte(value), 0o600))
		return filepath.Join(dir, name)
	}
	env := []string{"PGQUORUM_PEERS=a", "POSTGRES_PASSWORD=x", "PGDATA=/data/pg", "PGQUORUM_SECRET_FILE=" + write("secret", oldSecret), "PGQUORUM_NOTIFY_FILE=" + write("hook", "http://localhost/1")}
	files := NewFiles(env)
	parse := func() (config.Config, error) {
		cfg, _, err := config.Parse(env, nil, "a", files.Read)
		return cfg, err
	}
	cfg, err := parse()
	must(t, err)
	k, err := New("a", cfg, files.Source(cfg, parse), "", slog.New(slog.DiscardHandler))
	must(t, err)
	return k, write
}

// links counts the directions in which two ends can link.
func links(t *testing.T, a, b *certs.Identity) (n int) {
	ln, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
	must(t, err)
	defer ln.Close()
	for _, ends := range [][2]*certs.Identity{{a, b}, {b, a}} {
		dialled := make(chan error)
		go func() {
			c, err := (&tls.Dialer{Config: ends[0].ClientTLS("a")}).DialContext(t.Context(), "tcp", ln.Addr().String())
			if dialled <- err; err == nil {
				_ = c.Close()
			}
		}()
		c, err := ln.Accept()
		must(t, err)
		if errors.Join(tls.Server(c, ends[1].ServerTLS()).HandshakeContext(t.Context()), <-dialled, c.Close()) == nil {
			n++
		}
	}
	return n
}

func TestRotation(t *testing.T) {
	k, write := start(t)
	before := k.Current()
	for _, value := range []string{oldSecret + "typo", newSecret + "typo", "\ufeff\"" + newSecret + "\"\r\n"} {
		write("secret", value)
		if changed, _, err := k.Reload(); err != nil || len(changed) != 1 {
			t.Fatal(changed, err)
		}
	}
	key, err := certs.StretchKey(newSecret, "")
	must(t, err)
	restarted, err := key.Member("a")
	must(t, err)
	left := k.Retire(SecretVariable, Holders{"b": key.Fingerprint(), "c": before.Members.Current.Fingerprint(), "d": ""})
	if now := k.Current().Member; !strings.HasSuffix(left, "on c, d") || links(t, now, before.Member) != 2 || links(t, now, restarted) != 2 {
		t.Errorf("during the rotation, a peer is shut out: %s", left)
	}
	left = k.Retire(SecretVariable, Holders{"b": key.Fingerprint()})
	if now := k.Current().Member; left != "" || links(t, now, before.Member) != 0 || links(t, now, restarted) != 2 {
		t.Errorf("afterwards, only the new secret must link: %s", left)
	}
}

func TestBadFilesChangeNothing(t *testing.T) {
	k, write := start(t)
	before := k.Current()
	for _, c := range [][3]string{{"hook", "", "is or was empty"}, {"secret", "hunter2", "too short"}, {"secret", "", "missing"}} {
		write(c[0], c[1])
		for range 2 {
			if _, _, err := k.Reload(); err == nil || !strings.Contains(err.Error(), c[2]) || strings.Contains(err.Error(), "hunter2") || k.Current() != before {
				t.Errorf("%q: %v", c, err)
			}
		}
	}
	write("hook", "http://localhost/1")
	path := write("secret", oldSecret)
	_, _, err := k.Reload()
	must(t, errors.Join(err, os.Remove(path)))
	if _, notes, err := k.Reload(); err != nil || len(notes) != 1 || k.Current() != before {
		t.Errorf("a deleted file: %v, %v", notes, err)
	}
}

// TestAdviceForReplacedFile: a restart alone is advised only where it locks nothing out.
func TestAdviceForReplacedFile(t *testing.T) {
	for variable, want := range map[string]string{SecretVariable: "pgquorum accept-secret < NEW-FILE", GatewayKeyVariable: "pgquorum accept-secret --gateway-key < NEW-FILE", "PGQUORUM_API_TOKEN": ""} {
		path := filepath.Join(t.TempDir(), "file")
		must(t, os.WriteFile(path, []byte(oldSecret), 0o600))
		files := NewFiles([]string{variable + "_FILE=" + path})
		_, err := files.Read(path)
		must(t, errors.Join(err, os.Remove(path))) // as a mount shows a replaced file: without a link
		_, notes := files.refresh()
		_, rest, _ := strings.Cut(strings.Join(notes, ""), "`")
		if command, _, _ := strings.Cut(rest, "`"); len(notes) != 1 || command != want {
			t.Errorf("%s: %q", variable, notes)
		}
	}
}

func TestAcceptNeedsTheSecret(t *testing.T) {
	k, _ := start(t)
	for _, c := range []struct {
		with, value  config.Secret
		ok, rotating bool
	}{{newSecret, newSecret, false, false}, {oldSecret, newSecret, true, true}, {oldSecret, oldSecret, true, false}} {
		sealed, err := Seal(c.with, SecretVariable, &config.Config{Secret: c.value})
		must(t, err)
		if _, err := k.Accept(sealed); (err == nil) != c.ok || k.Current().Rotating() != c.rotating {
			t.Errorf("%+v: %v", c, err)
		}
	}
}

func TestRerun(t *testing.T) {
	k, write := start(t)
	must(t, k.Rerun(t.Context(), func(c *config.Config) config.Secret { return c.Notify }, func(ctx context.Context, url config.Secret) error {
		if url == "http://localhost/2" {
			return nil
		}
		write("hook", "http://localhost/2")
		_, _, err := k.Reload()
		must(t, err)
		<-ctx.Done()
		return errors.New("it was not run again")
	}))
}
