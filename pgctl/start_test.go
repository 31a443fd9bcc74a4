// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/pgctl/data/datadir"
	"github.com/pgquorum/pgquorum/pgctl/data/tablespace"
	"github.com/pgquorum/pgquorum/pgctl/upgrade/indexcheck"
	"github.com/pgquorum/pgquorum/pgformat/conf"
)

func TestServerEnv(t *testing.T) {
	got := serverEnv([]string{
		"PGDATA=/d", "PG_MAJOR=18", "PGHOSTADDR=1", "PGHOST=x", "PGPORT=1", "PGSERVICEFILE=/x", "PGQUORUM_SECRET=s", "POSTGRES_PASSWORD=p",
		"POSTGRES_PASSWORD_FILE=f", "POSTGRES_USER=u", "HOME=/home", "LANG=C",
	}, "/s/service.conf")
	want := "[PGDATA=/d PG_MAJOR=18 POSTGRES_USER=u HOME=/home LANG=C PGSERVICEFILE=/s/service.conf]"
	if fmt.Sprint(got[:6]) != want {
		t.Errorf("got %v, want %s", got, want)
	}
}

// TestSourceSettingsAreNotUsed: a clone or rewind copies the source's settings file. Its upstream and quorum settings
// are removed before the start, and the server reads our files, which lie outside the data (PROTOCOL 8.2, 12.1).
func TestSourceSettingsAreNotUsed(t *testing.T) {
	dir, err := os.MkdirTemp("", "pgq") // a socket's path must be short
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	p := &Postgres{imageMajor: 18, tablespaces: tablespace.New(tablespace.Options{}), opt: Options{
		DataDir: filepath.Join(dir, "data"), StateDir: filepath.Join(dir, "state"), RunDir: filepath.Join(dir, "run"),
		OSUser: "postgres", Incarnation: 2, ReplUser: "pgquorum", Log: slog.New(slog.DiscardHandler),
	}}
	p.dir = datadir.New(datadir.Options{Path: p.opt.DataDir, State: p.opt.StateDir, Log: p.opt.Log})
	p.config, p.stale = p.newConfig(conf.Args{}), &indexcheck.Stale{Dir: p.opt.StateDir}
	for _, d := range []string{p.opt.DataDir, p.confDir(), p.opt.RunDir} {
		if err := os.MkdirAll(d, 0o700); err != nil {
			t.Fatal(err)
		}
	}
	if err := p.openUpstream(); err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	if err := p.SetUpstream("10.0.0.1", 5432, "b.e1"); err != nil {
		t.Fatal(err)
	}
	auto := "primary_conninfo = 'host=source application_name=b.e1'\nprimary_slot_name = 'other'\nsynchronous_standby_names = ''\nwork_mem = '5MB'\n"
	if err := os.WriteFile(p.dataFile("postgresql.auto.conf"), []byte(auto), 0o600); err != nil {
		t.Fatal(err)
	}
	// Its last step looks for stubs, and there is no control file here.
	if err := p.prepareStart(StartSpec{Recovery: true, Settings: StandbySettings()}); !errors.Is(err, fs.ErrNotExist) || !strings.Contains(err.Error(), "pg_control") {
		t.Fatal(err)
	}
	if !fsinfo.HasEntry(p.stateFile("replayed")) {
		t.Error("nothing records that the volume has been a standby (PROTOCOL 8.6.a)")
	}
	text, err := os.ReadFile(p.dataFile("postgresql.auto.conf"))
	if err != nil || strings.Contains(string(text), "primary") || strings.Contains(string(text), "standby_names") || !strings.Contains(string(text), "work_mem") {
		t.Errorf("the source's settings stay: %s %v", text, err)
	}
	managed, err := os.ReadFile(p.confFile("managed.conf"))
	if err != nil || !strings.Contains(string(managed), "service=pgquorum") || !strings.Contains(string(managed), conf.PlaceholderStandby) {
		t.Errorf("managed settings: %s %v", managed, err)
	}
	if !p.Parked() || !fsinfo.HasEntry(p.dataFile("standby.signal")) {
		t.Error("not parked, or not in recovery")
	}
	for _, name := range []string{"config_file=" + p.confFile("postgresql.conf"), "hba_file=" + p.confFile("pg_hba.conf")} {
		if !slices.Contains(p.config.FileArgs(), name) || strings.Contains(name, p.opt.DataDir) {
			t.Errorf("the server's arguments lack %s: %q", name, p.config.FileArgs())
		}
	}
}
