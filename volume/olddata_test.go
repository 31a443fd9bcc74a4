// SPDX-License-Identifier: Apache-2.0

package volume

import (
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// Data is adopted only if it was shut down cleanly, is not a standby's, and can be moved.
func TestAdoptionBlockers(t *testing.T) {
	f := factsOf(oldLine, "", "")
	for _, c := range []struct {
		name string
		d    Data
		want string
	}{
		{"shut down", Data{State: wal.StateShutDown}, ""},
		{"crashed or running", Data{State: wal.StateInProduction}, "docker ps --filter volume=db"},
		{"a pid file", Data{State: wal.StateShutDown, PIDFile: true}, "stop the container"},
		{"a standby's signal", Data{State: wal.StateShutDown, Standby: true}, "take the volume of its primary"},
		{"a standby's control file", Data{State: wal.StateShutDownInRecovery}, "take the volume of its primary"},
		{"WAL elsewhere", Data{State: wal.StateShutDown, Links: []Link{{"pg_wal", "/wal", false}}}, ""},
		{"WAL not mounted", Data{State: wal.StateShutDown, Links: []Link{{"pg_wal", "/wal", true}}}, "mount it"},
		{"WAL beside, by a relative link", Data{State: wal.StateShutDown, Links: []Link{{"pg_wal", "../wal", false}}}, "wrong in another place"},
		{"a tablespace within", Data{State: wal.StateShutDown, Links: []Link{{"pg_tblspc/16384", lib + "/data/ts", false}}}, "pg_tblspc/16384"},
		{"WAL on a mount within", Data{State: wal.StateShutDown, Volumes: []string{lib + "/data/pg_wal"}}, "is a volume of its own"},
		{"killed with Bitnami's image", Data{State: wal.StateInProduction, Bitnami: true}, "pg_ctl stop -D /bitnami/postgresql/data"},
		{"a path within", Data{State: wal.StateShutDown, Settings: []Setting{{"postgresql.conf", "archive_command", "cp %p " + lib + "/data/old/%f"}}}, "seen from the data directory"},
		{"a path elsewhere", Data{State: wal.StateShutDown, Settings: []Setting{{"postgresql.conf", "archive_command", "cp %p /archive/%f"}}}, ""},
	} {
		c.d.Path = lib + "/data"
		if got := c.d.startBlocker(Request{}, f) + c.d.moveBlocker(); (got == "") != (c.want == "") || !strings.Contains(got, c.want) {
			t.Errorf("%s: %q, want %q", c.name, got, c.want)
		}
	}
}

// A standalone server uses existing data in place.
func TestInPlace(t *testing.T) {
	for _, c := range []struct{ mounts, data, want, bad string }{
		{oldLine, lib + "/data=17", lib + "/data", ""},
		{oldLine, "", lib + "/data/17/docker", ""},
		{noLine, "", lib + "/17/docker", ""},
		{new17, lib + "/17/main=17", lib + "/17/main", ""},
		{new17, lib + "/16/docker=16", "", "go back to the image of 16"},
		{new17, lib + "=17 " + lib + "/17/main=17", "", "set PGDATA"},
	} {
		a, f := Request{DataDir: lib + "/17/docker", Major: "17"}, factsOf(c.mounts, c.data, "")
		got, err := FindLayout(a, f).StandaloneDataDir(a, f)
		if got != c.want || (err == nil) != (c.bad == "") || err != nil && !strings.Contains(err.Error(), c.bad) {
			t.Errorf("%s, %s: %q, %v", c.mounts, c.data, got, err)
		}
	}
}

// TestCustomDataDir: whoever sets PGDATA may want a second database on the volume.
func TestCustomDataDir(t *testing.T) {
	for _, c := range []struct{ data, states, want string }{
		{lib + "/data/pgdata=17", "", lib + "/data/restored"},
		{lib + "/data/pgdata=17", lib + "/data/pgquorum", lib + "/data/pgdata"}, // a member's, which may have moved it
	} {
		a, f := Request{DataDir: lib + "/data/restored", Major: "17"}, factsOf(oldLine, c.data, c.states)
		if got, err := FindLayout(a, f).StandaloneDataDir(a, f); err != nil || got != c.want {
			t.Errorf("%s, %s: %q, %v", c.data, c.states, got, err)
		}
	}
}

// TestUnknownMajor: an image of unknown version has the default data directory, and the user has not chosen it.
func TestUnknownMajor(t *testing.T) {
	a, f := Request{DataDir: lib + "/18/docker"}, factsOf(newLine, d17+"=17", "")
	if got, err := FindLayout(a, f).StandaloneDataDir(a, f); err == nil {
		t.Errorf("a new database in %s, beside the old one", got)
	}
}

// TestKilledServerOfASwap: the advice needs no container that Compose has deleted.
func TestKilledServerOfASwap(t *testing.T) {
	if got := (Data{PIDFile: true}).startBlocker(Request{Replaces: "default"}, Facts{}); !strings.Contains(got, "move the override file away") {
		t.Error(got)
	}
}
