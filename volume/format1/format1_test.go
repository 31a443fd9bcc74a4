// SPDX-License-Identifier: Apache-2.0

package format1

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"io/fs"
	"log/slog"
	"maps"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/config"
	"github.com/pgquorum/pgquorum/config/certs"
	"github.com/pgquorum/pgquorum/raft"
)

// Release 950565f made these passwords and testdata/root.crt of this secret.
const secret = "sixteen-letters!"

var passwords = Passwords{
	Replication: "8dcad5ee63c82077718666f49cb623d03528c06b2a4f5fbf167503ae6c8b42ce",
	Local:       "0908f5e4f29b5a021d372b6bd71f6bb03b4417ff34361de340c3cc00a604324b",
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wal(dir string) raft.WALOptions {
	return raft.WALOptions{Dir: filepath.Join(dir, "raft"), ID: 1, Logger: slog.New(slog.DiscardHandler)}
}

// oldVolume is the state directory of a founder.
func oldVolume(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	indented, err := os.ReadFile("../../cluster/testdata/encoding/v1/state.json")
	check(t, err)
	s, err := cluster.DecodeState(indented)
	check(t, err)
	s.Seed = ""
	authority, err := os.ReadFile("testdata/root.crt")
	check(t, errors.Join(err, raft.CreateGenesis(wal(dir), []uint64{1}, s.Encode()), os.Mkdir(filepath.Join(dir, "pg"), 0o700)))
	check(t, os.WriteFile(filepath.Join(dir, "pg", "root.crt"), authority, 0o600))
	check(t, os.WriteFile(filepath.Join(dir, "genesis.json"), []byte(`{"cluster_id":"c","state":`+string(s.Encode())+"}"), 0o600))
	return dir
}

// files are those of a state directory but raft's log, by their paths in it.
func files(t *testing.T, dir string) map[string]string {
	t.Helper()
	all := map[string]string{}
	check(t, fs.WalkDir(os.DirFS(dir), ".", func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() || strings.HasPrefix(path, "raft/wal/") {
			return err
		}
		text, err := os.ReadFile(filepath.Join(dir, path))
		all[path] = string(text)
		return err
	}))
	return all
}

// snapshotState is the state with which raft begins.
func snapshotState(t *testing.T, dir string) *cluster.State {
	t.Helper()
	w, err := raft.OpenWAL(wal(dir))
	check(t, err)
	defer w.Close()
	snap, err := w.Snapshot()
	check(t, err)
	s, err := cluster.DecodeState(snap.GetData())
	check(t, err)
	return s
}

func TestMigrate(t *testing.T) {
	dir := oldVolume(t)
	before := snapshotState(t, dir)
	if migrated, err := Migrate(dir, "", "the next secret", secret); err != nil || !migrated {
		t.Fatalf("migrated: %t, %v", migrated, err)
	}
	after := snapshotState(t, dir)
	if got, _ := PasswordsOf(after.Seed); got != passwords {
		t.Errorf("the roles have %v, and the seed has %v", passwords, got)
	}
	if genesis := files(t, dir)["genesis.json"]; genesis != `{"cluster_id":"c","state":`+string(after.Encode())+"}" {
		t.Errorf("genesis.json is %s", genesis)
	}
	if before.Seed = after.Seed; !bytes.Equal(before.Encode(), after.Encode()) {
		t.Errorf("more than the seed has changed:\n%s\n%s", before.Encode(), after.Encode())
	}
	done := files(t, dir)
	if migrated, err := Migrate(dir, "the next secret"); err != nil || migrated || !maps.Equal(done, files(t, dir)) {
		t.Errorf("a later start changes the volume: %t, %v", migrated, err)
	}
}

// TestKilled: whichever files a kill has left old or half written, the next start ends with the same volume.
func TestKilled(t *testing.T) {
	whole := oldVolume(t)
	old := files(t, whole)
	_, err := Migrate(whole, secret)
	check(t, err)
	want := files(t, whole)
	for path, text := range want {
		if old[path] == text {
			continue
		}
		dir := oldVolume(t)
		for other := range want {
			if other != path {
				check(t, os.WriteFile(filepath.Join(dir, other), []byte(want[other]), 0o600))
			}
		}
		check(t, os.WriteFile(filepath.Join(dir, path+".tmp"), []byte(text[:len(text)/2]), 0o600))
		if found, err := OnVolume(dir); err != nil || !found {
			t.Errorf("killed at %s: the volume is not recognised: %v", path, err)
		}
		if _, err := Migrate(dir, secret); err != nil || !maps.Equal(files(t, dir), want) {
			t.Errorf("killed at %s: %v, and the volume has %q", path, err, files(t, dir))
		}
	}
}

func TestOtherSecret(t *testing.T) {
	dir := oldVolume(t)
	before := files(t, dir)
	if _, err := Migrate(dir, "the next secret"); !errors.Is(err, ErrSecret) || !maps.Equal(before, files(t, dir)) {
		t.Fatalf("a seed that the other nodes do not have: %v", err)
	}
	check(t, os.Remove(filepath.Join(dir, "pg", "root.crt"))) // the remedy that the error names
	_, err := Migrate(dir, "the next secret")
	check(t, err)
}

func TestOnVolume(t *testing.T) {
	old, migrated, other := oldVolume(t), oldVolume(t), t.TempDir()
	_, err := Migrate(migrated, secret)
	check(t, errors.Join(err, os.Remove(filepath.Join(migrated, "genesis.json")))) // as on a node that has joined
	check(t, raft.CreateGenesis(wal(other), []uint64{1}, (&cluster.State{Level: cluster.Level, Seed: "0123"}).Encode()))
	for dir, want := range map[string]bool{old: true, migrated: true, other: false, t.TempDir(): false} {
		if found, err := OnVolume(dir); err != nil || found != want {
			t.Errorf("%q: %t, %v", files(t, dir), found, err)
		}
	}
}

// TestAmongPeers: only a member of a migrated cluster with the same secret vouches for old settings.
func TestAmongPeers(t *testing.T) {
	for _, c := range []struct {
		key, seed string
		want      bool
	}{{"key", "format1:a:b:c", true}, {"key", "0123", false}, {"key", "", false}, {"other key", "format1:a:b:c", false}} {
		peer, errPeer := certs.Key{Clean: []byte(c.key)}.Member("pg2")
		self, errSelf := certs.Key{Clean: []byte("key")}.Member("pg1")
		server := peer.ServerTLS()
		Announce(server, func() string { return c.seed })
		ln, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
		check(t, errors.Join(errPeer, errSelf, err))
		ctx, cancel := context.WithCancel(t.Context())
		go func() {
			if conn, err := ln.Accept(); err == nil {
				_ = tls.Server(conn, server).HandshakeContext(ctx)
				defer conn.Close()
			}
			if conn, err := ln.Accept(); err == nil { // it asks again, so the answer was no
				cancel()
				_ = conn.Close()
			}
		}()
		peers := []config.Peer{{Name: "pg2", Host: "127.0.0.1", Port: ln.Addr().(*net.TCPAddr).Port}}
		if got := AmongPeers(ctx, peers, self.ClientTLS); got != c.want {
			t.Errorf("%+v: %t", c, got)
		}
		cancel()
		check(t, ln.Close())
	}
}
