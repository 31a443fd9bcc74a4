// SPDX-License-Identifier: Apache-2.0

package past

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/backup"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

func names(dir string) (all []string) {
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		all = append(all, e.Name())
	}
	return all
}

func TestSweepSparesWhatIsInUse(t *testing.T) {
	dir := t.TempDir()
	used, err := NewScratch(dir)
	killed, errKilled := NewScratch(dir)
	if err := errors.Join(err, errKilled, killed.lock.Close(), os.Mkdir(filepath.Join(dir, "raft"), 0o700), Sweep(dir)); err != nil {
		t.Fatal(err)
	}
	if got := names(dir); !slices.Equal(got, []string{filepath.Base(used.Path), "raft"}) {
		t.Errorf("left: %q", got)
	}
	if err := used.Remove(); err != nil || len(names(dir)) != 1 {
		t.Errorf("left: %q (%v)", names(dir), err)
	}
}

// TestCopyDeletesOnlyItsOwn: data is deleted only if it is an unfinished copy.
func TestCopyDeletesOnlyItsOwn(t *testing.T) {
	for marker, want := range map[string]struct{ done, refused, kept bool }{
		"absent": {false, true, true}, "": {}, "1h ago": {true, false, true}, "latest": {false, true, true},
	} {
		dir := t.TempDir()
		os.WriteFile(filepath.Join(dir, "PG_VERSION"), nil, 0o600)
		if marker != "absent" {
			os.WriteFile(filepath.Join(dir, copyMarker), []byte(marker), 0o600)
		}
		if done, err := claimForCopy(dir, "1h ago"); done != want.done || (err != nil) != want.refused || slices.Contains(names(dir), "PG_VERSION") != want.kept {
			t.Errorf("marker %q: %t, %v, %q", marker, done, err, names(dir))
		}
	}
}

func TestDumpReadsNoOtherServer(t *testing.T) {
	for arg, refused := range map[string]bool{
		"-h": true, "-vhpg1": true, "--host=pg1": true, "postgres://pg1/shop": true, "--dbname=host=pg1": true, "dbname=a service=b": true,
		"shop": false, "-thosts": false, "--table=host": false, "--help": false, "dbname=ghost": false,
	} {
		if err := CheckDumpArgs([]string{arg}); (err != nil) != refused {
			t.Errorf("%s: %v", arg, err)
		}
	}
}

func TestNamesCannotControlTheTerminal(t *testing.T) {
	tables := []wal.Table{{Schema: "shop", Name: "bücher"}, {Name: "a, b"}, {Schema: "\a", Name: "\x1b[2J\n"}}
	if got := tableNames(backup.Drop{Qualified: tables, Unnamed: 2}); got != `shop.bücher, *."a, b", ?.?"[2J"?, (unnamed relations: 2)` {
		t.Error(got)
	}
}

// TestNamesArePatterns: pg_dump reads quotes as SQL does, and characters such as + as a regular expression does.
func TestNamesArePatterns(t *testing.T) {
	for name, want := range map[string]string{
		"Orders": `"Orders"`, `a"b\c`: `"a""b\c"`, "a+b": `"a+b"`, "auftr\xe4ge": "auftr*ge", "Gr\xf6\xdfe": `"Gr"*e`, "a\u202eb": "a*b",
	} {
		if got := tableNames(backup.Drop{Qualified: []wal.Table{{Schema: "s", Name: name}}}); got != "s."+want {
			t.Errorf("%q is printed as %s, want s.%s", name, got, want)
		}
	}
}

func TestDatabaseArgument(t *testing.T) {
	for name, want := range map[string]string{
		"büro-2": "büro-2", "My shop": `"My shop"`, "": "OID 7", "b\xfcro": "OID 7", "a\x1b": "OID 7", "host=a": "OID 7", "$(a)": "OID 7",
	} {
		if got := databaseArgument(name, 7); got != want {
			t.Errorf("%q is printed as %s, want %s", name, got, want)
		}
	}
}

func TestOnlyPatternsChangeTheEncoding(t *testing.T) {
	for args, want := range map[string]bool{
		"-t ä": true, "-atä": true, "--table=ä": true, "--exclude-table-data ä": true, "-d a -n ä": true,
		"-d büro": false, "-t a büro": false, "-f ä -t a": false, "-t \xe4": false, "--schema-only büro": false,
	} {
		if got := hasUTF8Pattern(strings.Fields(args)); got != want {
			t.Errorf("%q: %t", args, got)
		}
	}
}

func TestNoDropsOnlyWhereSearched(t *testing.T) {
	folders := []backup.SearchedFolder{{ID: "new", Skipped: backup.SkippedNoBaseBackup}, {ID: "old", From: time.Unix(0, 0).UTC()}}
	if got := describeNoDrops(folders); !strings.Contains(got, "table in old since 1970-01-01T00:00:00Z.") {
		t.Error(got)
	}
	if got := describeNoDrops(folders[:1]); strings.Contains(got, "no dropped") {
		t.Error(got)
	}
}

func TestOrderRefusesBeforehand(t *testing.T) {
	o := Order{DataDir: t.TempDir(), Free: map[cluster.NodeName]int64{"pg1": 9 << 30, "pg2": 2 << 30}}
	os.WriteFile(filepath.Join(o.DataDir, "PG_VERSION"), []byte("18\n"), 0o600)
	for want, change := range map[string]func(*backup.Found){
		"<nil>":             func(f *backup.Found) { f.WALBytes = 50 << 30 },
		"from Postgres 17":  func(f *backup.Found) { f.Line.Postgres = 17 },
		"pg2 has 2 GB free": func(f *backup.Found) { f.DataBytes = 2 << 30 },
	} {
		f := backup.Found{RestorePlan: &backup.RestorePlan{Line: &backup.Repository{Postgres: 18}, Base: backup.BaseBackup{Bytes: 1 << 30}}, DataBytes: 1 << 30}
		if change(&f); !strings.Contains(fmt.Sprint(o.check(f)), want) {
			t.Errorf("%v, want %s", o.check(f), want)
		}
	}
}

func TestCopyHasTheSettingsOfTheTarget(t *testing.T) {
	var d dataDir
	d.Control.Limits = map[string]int{"max_connections": 300, "max_locks_per_transaction": 256} // the first was an argument
	d.Needs.AllowForArguments(15)
	key := cluster.FileConf.Key
	atBase := cluster.ConfigValues{key("max_connections"): "100", key("max_locks_per_transaction"): "256", key("shared_preload_libraries"): "old"}
	atTarget := cluster.ConfigValues{key("max_connections"): "100", key("max_locks_per_transaction"): "128", key("shared_preload_libraries"): "timescaledb"}
	d.Control.Limits["max_prepared_transactions"] = 0
	needs := d.targetNeeds("old", atBase, atTarget)
	const want = "shared_preload_libraries=timescaledb max_connections=300 max_locks_per_transaction=128 max_prepared_transactions=0 max_replication_slots=500"
	if got := strings.Join(needs.Settings(), " "); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}
