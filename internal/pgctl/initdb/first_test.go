// SPDX-License-Identifier: Apache-2.0

package initdb

import (
	"bytes"
	"compress/gzip"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/klauspost/compress/zstd"
	"github.com/ulikunitz/xz"
)

func write(t *testing.T, path, text string, mode os.FileMode) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), mode); err != nil {
		t.Fatal(err)
	}
}

// TestEntrypoint: only a script made to be sourced counts as official. Others may exit the shell or start a server.
func TestEntrypoint(t *testing.T) {
	const name = "docker-entrypoint.sh"
	official, err := os.ReadFile("../../../images/base/" + name)
	if err != nil {
		t.Fatal(err)
	}
	guard := "if ! _is_sourced; then"
	for what, c := range map[string]struct {
		text string
		ours bool
	}{
		"official":                    {string(official), false},
		"hardened":                    {"#!/bin/bash\nfile_env POSTGRES_PASSWORD\ninitdb\nexec postgres \"$@\"\n", true},
		"wrapper":                     {"#!/bin/bash\n# then docker_init_database_dir, docker_process_init_files\nexec real-entrypoint.sh \"$@\"\n", true},
		"official functions, no test": {strings.Replace(string(official), guard, "if true; then", 1), true},
	} {
		dir := t.TempDir()
		path := filepath.Join(dir, name)
		write(t, path, c.text, 0o755)
		if found, ours := Entrypoint(name, []string{"PATH=/nowhere:" + dir}); found != path || ours != c.ours {
			t.Errorf("%s: found %q, ours: %t", what, found, ours)
		}
	}
	if found, ours := Entrypoint("no-"+name, []string{"PATH=/nowhere"}); found != "" || !ours {
		t.Errorf("without any: found %q, ours: %t", found, ours)
	}
}

func TestSettings(t *testing.T) {
	for _, c := range []struct {
		env  string
		want settings
		err  error
	}{
		{"POSTGRES_PASSWORD=p", settings{password: "p", user: "postgres", db: "postgres"}, nil},
		{"POSTGRES_PASSWORD=p POSTGRES_USER=bob", settings{password: "p", user: "bob", db: "bob"}, nil},
		{"POSTGRES_PASSWORD=p POSTGRES_USER=bob POSTGRES_DB=shop", settings{password: "p", user: "bob", db: "shop"}, nil},
		{"POSTGRES_HOST_AUTH_METHOD=trust", settings{user: "postgres", db: "postgres", method: "trust"}, nil},
		{"POSTGRES_PASSWORD= POSTGRES_HOST_AUTH_METHOD=md5", settings{user: "postgres", db: "postgres", method: "md5"}, errNoPassword},
	} {
		if got, err := readSettings(strings.Fields(c.env)); got != c.want || !errors.Is(err, c.err) {
			t.Errorf("%s: %+v, %v", c.env, got, err)
		}
	}
}

// TestPasswordStaysPrivate: it is in no command line, and only the user's scripts have it in their environment.
func TestPasswordStaysPrivate(t *testing.T) {
	s := settings{password: "hunter2", user: "bob", db: "shop", args: "--locale='C'", walDir: "/wal"}
	line := s.initdbArgs("/bin/initdb", "/proc/self/fd/3")
	want := []string{"-c", `exec "$0" "$@" --locale='C'`, "/bin/initdb", "--username=bob", "--no-instructions", "--pwfile=/proc/self/fd/3", "--waldir=/wal"}
	if !slices.Equal(line, want) {
		t.Errorf("initdb: %q", line)
	}
	env := []string{"POSTGRES_PASSWORD=hunter2", "PGPASSWORD=hunter2", "POSTGRES_PASSWORD_FILE=/hunter2", "PGHOST=elsewhere", "LANG=C"}
	if got := Public(env); !slices.Equal(got, []string{"PGHOST=elsewhere", "LANG=C"}) {
		t.Errorf("a server has %q", got)
	}
	got := s.envForScripts(env[:1], "/data", "/sockets", "5433")
	want = []string{"POSTGRES_PASSWORD=hunter2", "PGPASSWORD=hunter2", "POSTGRES_USER=bob", "POSTGRES_DB=shop", "PGDATA=/data", "PGHOST=/sockets", "PGPORT=5433"}
	if !slices.Equal(got, want) {
		t.Errorf("scripts have %q", got)
	}
}

func TestClients(t *testing.T) {
	for method, want := range map[string]string{"": "scram-sha-256", "md5": "md5", "trust": "trust"} {
		if got := (settings{method: method}).hbaRule("scram-sha-256"); !strings.HasSuffix(got, "\nhost all all all "+want+"\n") {
			t.Errorf("%s: %q", method, got)
		}
	}
}

func TestFindHooks(t *testing.T) {
	dir := t.TempDir()
	for name, c := range map[string]struct {
		text string
		mode os.FileMode
	}{
		"10.sql": {"", 0o644}, "20.sql.gz": {"", 0o644}, "2.sql.zst": {"", 0o644}, "30.sql.xz": {"", 0o644}, "40.txt": {"", 0o644}, "..data": {"", 0o644},
		"50.sh": {"#!/bin/sh\n", 0o755}, "51.sh": {"#!/bin/sh\n", 0o644}, "52.sh": {"echo", 0o755}, "53.sh": {"", 0o755}, "60.sql/x.sql": {"", 0o644},
	} {
		write(t, filepath.Join(dir, name), c.text, c.mode)
	}
	got, err := findInitScripts(dir)
	var want []initScript
	for _, h := range []initScript{
		{"10.sql", kindSQL, false}, {"2.sql.zst", kindZstd, false}, {"20.sql.gz", kindGzip, false}, {"30.sql.xz", kindXZ, false},
		{"40.txt", kindIgnored, false}, {"50.sh", kindShell, true}, {"51.sh", kindShell, false}, {"52.sh", kindShell, false}, {"53.sh", kindShell, false}, {"60.sql", kindIgnored, false},
	} {
		h.path = filepath.Join(dir, h.path)
		want = append(want, h)
	}
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("got %+v, %v", got, err)
	}
	if got, err := findInitScripts(filepath.Join(dir, "none")); got != nil || err != nil {
		t.Errorf("without the directory: %+v, %v", got, err)
	}
}

// TestUnpack: a truncated file is an error, although psql only sees EOF.
func TestUnpack(t *testing.T) {
	text := strings.Repeat("select 1; -- and what makes this longer\n", 5000)
	for h, pack := range map[scriptKind]func(io.Writer) (io.WriteCloser, error){
		kindGzip: func(w io.Writer) (io.WriteCloser, error) { return gzip.NewWriter(w), nil },
		kindXZ:   func(w io.Writer) (io.WriteCloser, error) { return xz.NewWriter(w) },
		kindZstd: func(w io.Writer) (io.WriteCloser, error) { return zstd.NewWriter(w) },
	} {
		var packed bytes.Buffer
		w, err := pack(&packed)
		if err == nil {
			_, err = io.WriteString(w, text)
		}
		if err != nil || w.Close() != nil {
			t.Fatal(err)
		}
		whole := &decompressor{file: bytes.NewReader(packed.Bytes()), kind: h}
		if got, err := io.ReadAll(whole); err != nil || string(got) != text || whole.readErr() != nil {
			t.Errorf("%d: %d bytes, %v, %v", h, len(got), err, whole.readErr())
		}
		for _, size := range []int{3, packed.Len() / 2} {
			cut := &decompressor{file: bytes.NewReader(packed.Bytes()[:size]), kind: h}
			if _, err := io.ReadAll(cut); err == nil || cut.readErr() == nil {
				t.Errorf("%d: %d bytes of %d are no error", h, size, packed.Len())
			}
		}
	}
}

func TestUnfinished(t *testing.T) {
	dir := t.TempDir()
	if err := Unfinished(dir); err != nil {
		t.Error(err)
	}
	logs := t.TempDir()
	write(t, filepath.Join(logs, "000000010000000000000001"), "", 0o600)
	write(t, filepath.Join(dir, unfinishedFile), "", 0o600)
	if err := os.Symlink(logs, filepath.Join(dir, "pg_wal")); err != nil {
		t.Fatal(err)
	}
	if err := Unfinished(dir); err == nil || !strings.Contains(err.Error(), dir) {
		t.Errorf("with the mark: %v", err)
	}
	if err := Clear(dir); err != nil {
		t.Error(err)
	}
	for _, d := range []string{dir, logs} {
		if left, err := os.ReadDir(d); err != nil || len(left) > 0 {
			t.Errorf("left in %s: %v, %v", d, left, err)
		}
	}
}
