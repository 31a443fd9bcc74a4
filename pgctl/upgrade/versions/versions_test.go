// SPDX-License-Identifier: Apache-2.0

package versions

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// image answers as a server would whose image has these extensions.
type image struct {
	databases, extensions [][]string
	used                  map[string][][]string
	preload, libraries    string
}

func (i image) ask(_ context.Context, db, sql string) ([][]string, error) {
	switch {
	case sql == databasesSQL:
		return i.databases, nil
	case sql == extensionsSQL:
		return i.extensions, nil
	case sql == preloadSQL:
		return [][]string{{i.preload, "18"}}, nil
	case sql == librarySQL:
		return [][]string{{i.libraries}}, nil
	case db == "broken":
		return nil, errors.New("no answer")
	}
	return i.used[db], nil
}

func TestCompare(t *testing.T) {
	extensions := [][]string{{"citext", "1.5", "1.6"}, {"citext", "1.6", "1.6"}, {"vector", "0.8.0", "0.8.0"}}
	for _, c := range []struct {
		name  string
		image image
		want  []string
		lacks bool
	}{
		{"all the same", image{
			databases:  [][]string{{"postgres", "2.36", "2.36"}, {"c", "", ""}},
			extensions: extensions, used: map[string][][]string{"postgres": {{"extension", "citext", "1.5", ""}, {"collation", "de", "57", "57"}}},
		}, nil, false},
		{"another libc, once for all databases", image{databases: [][]string{{"a", "2.36", "2.41"}, {"b", "2.36", "2.41"}, {"c", "2.36", "2.41"}}},
			[]string{"the collation of databases has version 2.41 in this image, and the data was sorted by 2.36 (database a and 2 more): " +
				"use the same image on every node, then REINDEX and ALTER DATABASE \"a\" REFRESH COLLATION VERSION"}, false},
		{"extensions", image{
			databases: [][]string{{"shop", "", ""}}, extensions: extensions,
			used: map[string][][]string{"shop": {{"extension", "vector", "0.9.0", ""}, {"extension", "postgis", "3.5", ""}, {"extension", "amcheck", "1.4", "false"}}},
		}, []string{
			"extension vector is 0.8.0 in this image, and 0.9.0 in the data (database shop): use the same image on every node",
			"extension postgis is not in this image (database shop): use the same image on every node",
		}, true},
		{"a newer extension that can be updated", image{
			databases: [][]string{{"shop", "", ""}}, extensions: extensions,
			used: map[string][][]string{"shop": {{"extension", "vector", "0.7.4", ""}, {"update", "vector", "0.7.4", "0.8.0"}}},
		}, []string{"extension vector is 0.8.0 in this image, and 0.7.4 in the data (database shop): when every node has this image, run ALTER EXTENSION vector UPDATE"}, false},
		{"libraries that are loaded at the start, and one that is not", image{
			databases: [][]string{{"shop", "", ""}}, preload: `pg_cron, "$libdir/vchord.so"`,
			extensions: [][]string{{"pg_cron", "1", "1"}, {"vchord", "1", "1"}, {"citus", "1", "1"}, {"vector", "1", "1"}},
			used: map[string][][]string{"shop": {
				{"extension", "pg_cron", "1", ""}, {"extension", "vchord", "1", ""}, {"extension", "citus", "1", ""}, {"extension", "vector", "1", ""},
			}},
		}, []string{
			"extension citus needs citus in shared_preload_libraries, where this node does not have it (database shop): " +
				"add it with `pgquorum config set shared_preload_libraries=...` and run `pgquorum restart`; if the container's arguments have that setting, add it there",
		}, true},
		{"a collation that something is sorted by", image{
			databases: [][]string{{"shop", "", ""}}, used: map[string][][]string{"shop": {{"collation", "de", "57", ""}}},
		}, []string{"collation de has version none in this image, and the data was sorted by 57 (database shop): " +
			"use the same image on every node, then REINDEX and ALTER COLLATION de REFRESH VERSION"}, false},
	} {
		got, err := Compare(t.Context(), c.image.ask)
		all := slices.Concat(got.Differs, got.Sorted, got.Updates)
		if err != nil || !slices.Equal(all, c.want) || got.Lacks != c.lacks || len(got.Sorted) > 0 != (len(got.Collations) > 0) {
			t.Errorf("%s: %v, %t\n%s", c.name, err, got.Lacks, strings.Join(all, "\n"))
		}
	}
	if got, err := Compare(t.Context(), image{databases: [][]string{{"broken", "1", "2"}}}.ask); err == nil {
		t.Errorf("a database that did not answer was taken for one without extensions: %+v", got)
	}
}

// TestParadeDBRefusal: the string in pg_search's library is found at any offset.
func TestParadeDBRefusal(t *testing.T) {
	const size = 1 << 20 // of the parts in which it is read
	for _, c := range []struct {
		before int
		text   string
		want   bool
	}{
		{0, ParadeDBRefusal, true}, {size - len(ParadeDBRefusal), ParadeDBRefusal, true}, {size - 7, ParadeDBRefusal, true}, {size - 1, ParadeDBRefusal, true}, {size, ParadeDBRefusal, true}, {3*size + 5, ParadeDBRefusal, true},
		{0, "", false}, {size, "", false}, {size, ParadeDBRefusal[1:], false},
	} {
		dir := t.TempDir()
		library := append(bytes.Repeat([]byte{'x'}, c.before), c.text+"\x00 and more"...)
		if err := os.WriteFile(filepath.Join(dir, "pg_search.so"), library, 0o600); err != nil {
			t.Fatal(err)
		}
		i := image{
			databases: [][]string{{"shop", "", ""}}, preload: "pg_search", extensions: [][]string{{"pg_search", "0.25", "0.25"}},
			used: map[string][][]string{"shop": {{"extension", "pg_search", "0.25", ""}}}, libraries: dir,
		}
		got, err := Compare(t.Context(), i.ask)
		if err != nil || (len(got.NotCopied) == 1) != c.want || len(got.NotCopied) > 1 || len(got.Differs) > 0 {
			t.Errorf("%q after %d bytes: %+v, %v", c.text, c.before, got, err)
		}
	}
}

// TestUnreplicatedIndexes: which indexes standbys do not have.
func TestUnreplicatedIndexes(t *testing.T) {
	has := func(name, version string, indexes int) [][]string {
		used := [][]string{{"extension", name, version, ""}}
		if indexes > 0 {
			used = append(used, []string{"indexes", name, fmt.Sprint(indexes), "public.first"})
		}
		return used
	}
	const rs, groonga, search = "no standby has the indexes of pgvecto.rs", "no standby has the indexes of PGroonga", "no standby has the bm25 indexes"
	for _, c := range []struct {
		name string
		used map[string][][]string
		want string // the beginning
	}{
		{"none", map[string][][]string{"shop": has("vectors", "0.2.0", 0)}, ""},
		{"one", map[string][][]string{"shop": has("vectors", "0.2.0", 1)}, rs + " (index public.first in database shop): each new primary has to rebuild them"},
		{"in two databases", map[string][][]string{"a": has("vectors", "0.2.0", 2), "b": has("vectors", "0.3.0", 3)}, rs + " (index public.first in database a and 4 more): "},
		{"an extension whose indexes are copied", map[string][][]string{"shop": has("vchord", "0.4.3", 9)}, ""},
		{"pgroonga without WAL", map[string][][]string{"shop": append(has("pgroonga", "4.0.1", 1), []string{"setting", "pgroonga.enable_wal", "off", ""})}, groonga},
		{"pgroonga with WAL", map[string][][]string{"shop": append(has("pgroonga", "4.0.1", 1), []string{"setting", "pgroonga.enable_wal", "On", ""})}, ""},
		{"pgroonga with WAL in one database", map[string][][]string{
			"a": append(has("pgroonga", "4.0.1", 1), []string{"setting", "pgroonga.enable_wal", "yes", ""}), "b": has("pgroonga", "4.0.1", 1),
		}, groonga + ", because it does not write them into the WAL (index public.first in database b): "},
		{"old pg_search", map[string][][]string{"shop": has("pg_search", "0.15.2", 1)}, search},
		{"old pg_search, unused", map[string][][]string{"shop": has("pg_search", "0.15.2", 0)}, ""},
		{"pg_search that replicates", map[string][][]string{"shop": has("pg_search", "0.24.0", 1)}, ""},
		{"pg_search that wants a REINDEX", map[string][][]string{"shop": has("pg_search", "0.27.1", 1)}, search},
	} {
		i := image{used: c.used}
		for _, db := range slices.Sorted(maps.Keys(c.used)) {
			i.databases = append(i.databases, []string{db, "", ""})
		}
		got, err := Compare(t.Context(), i.ask)
		if text := strings.Join(got.NotCopied, "; "); err != nil || !strings.HasPrefix(text, c.want) || (text == "") != (c.want == "") {
			t.Errorf("%s: %q, %v", c.name, text, err)
		}
	}
}

// TestSyncCommitOverrides: overrides of synchronous_commit are named with a remedy, and only the first few.
func TestSyncCommitOverrides(t *testing.T) {
	var l SyncCommitOverrides
	if l.Advice() != nil {
		t.Error("advice without any override")
	}
	l = SyncCommitOverrides{{Who: "function f() in database shop"}}
	l.addRoleSettings([][]string{{"etl", "", "off"}, {"etl", "shop", "local"}, {"", "logs", "off"}, {"", "", "remote_write"}, {"last", "", "off"}})
	want := "synchronous_commit is lowered for function f() in database shop, role etl (off), role etl in database shop (local), database logs (off), " +
		"everybody (remote_write), 1 more: a failover may lose their last commits, although these were acknowledged. " +
		`If that is not on purpose: ALTER ROLE "etl" RESET synchronous_commit`
	if got := l.Advice(); len(got) != 1 || got[0] != want {
		t.Errorf("%q", got)
	}
}
