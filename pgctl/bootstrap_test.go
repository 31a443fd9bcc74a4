// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/internal/proc"
	"github.com/pgquorum/pgquorum/pgctl/data/datadir"
	"github.com/pgquorum/pgquorum/pgctl/pgtest"
	"github.com/pgquorum/pgquorum/pgformat/conf"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// The files of a failed init are deleted by the next one. If a server has run on them since (the official image starts
// one on anything with a PG_VERSION), they may hold user data and stay. After a killed init that is unknown, so they
// are moved aside.
func TestFailedInitUsedByAnotherServer(t *testing.T) {
	children, err := proc.New(proc.Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer children.Close()
	for _, c := range []struct{ killed, served, stays, aside bool }{{}, {served: true, stays: true}, {killed: true, aside: true}} {
		dir := t.TempDir()
		script := filepath.Join(dir, "init")
		p := &Postgres{opt: Options{
			DataDir: filepath.Join(dir, "data"), StateDir: dir, EnsureInit: script, Children: children, Log: slog.New(slog.DiscardHandler),
			Env: []string{"PATH=" + os.Getenv("PATH")}, Stdout: os.Stdout, Stderr: os.Stderr,
		}}
		p.dir = datadir.New(datadir.Options{Path: p.opt.DataDir, State: dir, Log: p.opt.Log})
		p.config = p.newConfig(conf.Args{})
		write := func(path string, text []byte) {
			t.Helper()
			if err := os.WriteFile(path, text, 0o700); err != nil {
				t.Fatal(err)
			}
		}
		write(filepath.Join(dir, "control"), pgtest.ControlFile(5))
		write(script, []byte("#!/bin/sh\nmkdir $PGDATA/global && cp "+dir+"/control $PGDATA/global/pg_control\nexit 1\n"))
		if err := p.Init(t.Context()); err == nil {
			t.Fatal("the init did not fail")
		}
		if c.killed {
			write(p.stateFile("initdone"), []byte(`{"state":"begun"}`))
		}
		if c.served {
			write(p.dataFile("global/pg_control"), pgtest.ControlFile(6))
		}
		err := p.Init(t.Context())
		if err == nil || strings.Contains(err.Error(), "a server has run") != c.stays {
			t.Errorf("%+v: the second init returned %v", c, err)
		}
		var want []string
		if c.aside {
			want = []string{p.opt.DataDir + ".unfinished-1"}
		}
		if got, _ := filepath.Glob(p.opt.DataDir + ".*"); !slices.Equal(got, want) {
			t.Errorf("%+v: beside the data directory there are %q, want %q", c, got, want)
		}
		if now, err := wal.ReadControl(p.opt.DataDir); err != nil || (now.State == 6) != c.stays {
			t.Errorf("%+v: the data directory is in state %v, %v", c, now.State, err)
		}
	}
}

// New clusters have small segments and checksums, unless the user says otherwise. The user's arguments come last, and
// so win.
func TestInitArgs(t *testing.T) {
	const segments = "--wal-segsize=4 -c max_wal_size=1GB -c min_wal_size=80MB"
	for _, c := range []struct {
		version    int
		user, want string
	}{
		{18, "", segments + " --data-checksums"},
		{15, "", "--data-checksums"},
		{18, "--wal-segsize=16 -k", "--wal-segsize=16 -k"},
		{18, "--locale=C --no-data-checksums -c max_wal_size=8GB", segments + " --locale=C --no-data-checksums -c max_wal_size=8GB"},
	} {
		p := &Postgres{imageMajor: c.version, opt: Options{Env: []string{"POSTGRES_INITDB_ARGS=" + c.user}}}
		if got := p.initArgs(); got != c.want {
			t.Errorf("%d, %q: %q, want %q", c.version, c.user, got, c.want)
		}
	}
}

// A failed init reports its error, not the hints that initdb always prints.
func TestInitOutput(t *testing.T) {
	const running, script = "/usr/local/bin/docker-ensure-initdb.sh: running ", "/docker-entrypoint-initdb.d/10_app"
	hints := []string{`initdb: warning: enabling "trust" authentication`, "initdb: hint: You can change this by editing pg_hba.conf", ""}
	for _, tt := range []struct {
		name, script string
		stderr       []string
		want         string
	}{
		{"statement", script + ".sql", []string{"psql:" + script + ".sql:2: NOTICE:  fine", "psql:" + script + ".sql:7: ERROR:  no such option", "LINE 7: create", "       ^"},
			"psql:" + script + ".sql:7: ERROR:  no such option; LINE 7: create"},
		{"shell", script + ".sh", []string{"cp: cannot stat '/seed': No such file or directory"}, script + ".sh: cp: cannot stat '/seed': No such file or directory"},
		{"silent script", script + ".sh", nil, script + ".sh"},
		{"before any script", "", []string{"Error: no password is given.", "  Set it.", "", "  Or do not.", "  Good luck."}, "Error: no password is given.; Set it.; Or do not."},
	} {
		var o initOutput
		for _, line := range hints {
			o.stderr(line)
		}
		o.stdout("running bootstrap script ... ok")
		if tt.script != "" {
			o.stdout(running + tt.script)
		}
		for _, line := range tt.stderr {
			o.stderr(line)
		}
		if got := o.reason(); got != tt.want {
			t.Errorf("%s: %q, want %q", tt.name, got, tt.want)
		}
	}
}

// TestLocalRoleHasAPassword: a cluster initialised by a named OS user may later run under a UID without a name (--user
// 1234), for which peer authentication fails.
func TestLocalRoleHasAPassword(t *testing.T) {
	p := &Postgres{opt: Options{OSUser: "postgres"}}
	p.SetCredentials(Credentials{Local: "local"})
	_, rest, _ := strings.Cut(p.localRoleSQL(), " PASSWORD '")
	if stored, _, _ := strings.Cut(rest, "'"); !verifierMatches(stored, "local") {
		t.Errorf("our role cannot log in by password:\n%s", p.localRoleSQL())
	}
}
