// SPDX-License-Identifier: Apache-2.0

package growth

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/internal/mounts"
	"github.com/pgquorum/pgquorum/pgctl/data/datadir"
)

func write(t *testing.T, text string, elements ...string) {
	t.Helper()
	path := filepath.Join(elements...)
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600)); err != nil {
		t.Fatal(err)
	}
}

// newVolume has the mount of Postgres 17, on which a node in place has run last.
func newVolume(t *testing.T) (v Volume, from, state string) {
	from = t.TempDir()
	state = datadir.StateInPlace(from)
	v = Volume{filepath.Join(from, datadir.NodeDir, "data"), filepath.Join(from, datadir.NodeDir, "pgquorum")}
	write(t, `postgres "-c" "config_file=`+state+`/pg/postgresql.conf"`, from, "postmaster.opts")
	for _, name := range []string{"identity.json", "raft/log", "pg/postgresql.conf", "data.old-1/PG_VERSION", datadir.AlternateFile} {
		write(t, "in place", state, name)
	}
	write(t, "new", v.StateDir, "identity.json")
	write(t, "new", v.StateDir, "origin.json")
	return v, from, state
}

func TestPlan(t *testing.T) {
	v, from, state := newVolume(t)
	if err := v.Plan(from); err != nil || !v.Grows() {
		t.Fatalf("no growth: %v", err)
	}
	write(t, "postgres", from, "postmaster.opts")
	if err := v.Plan(from); err != nil || v.Grows() {
		t.Fatalf("a growth after the plain server has run: %v", err)
	}
	write(t, "", state, datadir.ExchangeFile)
	if err := v.Plan(from); !errors.Is(err, ErrExchanges) {
		t.Fatalf("during an exchange: %v", err)
	}
}

// TestMoveStateResumes begins after a crash that has left the identity moved, and nothing else.
func TestMoveStateResumes(t *testing.T) {
	v, from, state := newVolume(t)
	write(t, mounts.BirthTime(state), state, datadir.BirthFile)
	if err := errors.Join(os.Rename(state+"/identity.json", v.StateDir+"/identity.json"), v.MoveState(from), v.MoveState(from)); err != nil {
		t.Fatal(err)
	}
	for path, want := range map[string]string{
		v.StateDir + "/identity.json": "in place", v.StateDir + "/raft/log": "in place", v.StateDir + "/origin.json": "new",
		v.StateDir + "/" + datadir.BirthFile:     mounts.BirthTime(v.StateDir),
		v.DataDir + ".old-1-in-place/PG_VERSION": "in place", v.StateDir + "/" + datadir.AlternateFile: "", v.StateDir + "/pg/postgresql.conf": "",
	} {
		if text, _ := os.ReadFile(path); string(text) != want {
			t.Errorf("%s has %q, want %q", path, text, want)
		}
	}
	if fsinfo.HasEntry(state) {
		t.Error("the old state directory stays")
	}
}
