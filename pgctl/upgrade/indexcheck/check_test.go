// SPDX-License-Identifier: Apache-2.0

package indexcheck

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/upgrade/versions"
)

// sqlError is an error with an SQLSTATE.
type sqlError struct{ code, text string }

func (s sqlError) Error() string    { return s.text }
func (s sqlError) SQLState() string { return s.code }

// server is a fake server. indexes maps each name, which is also the file path, to whether the index is in order.
type server struct {
	indexes    map[string]bool
	schema     string // where the extension is
	failPrefix string // statements that begin so fail
	mark       string
	invalid    string // an index that a rebuild has left
	locked     bool   // somebody holds its table, as a vacuum does
	silent     bool   // the database was closed meanwhile
	closed     bool   // the same, during the checks
	statements []string
}

func (s *server) ask(_ context.Context, db, sql string) ([][]string, error) {
	word, rest, _ := strings.Cut(sql, " ")
	if s.failPrefix != "" && strings.HasPrefix(sql, s.failPrefix) {
		return nil, sqlError{"23505", "could not create unique index: Key (x)=(a) is duplicated."}
	}
	switch {
	case strings.Contains(sql, "shobj_description"):
		return [][]string{{s.mark}}, nil
	case sql == listIndexesSQL:
		if s.silent {
			return nil, nil
		}
		rows := [][]string{{"checker", s.schema, "", "", "", "", ""}}
		for name := range s.indexes {
			kind, _, _ := strings.Cut(name, "_")
			rows = append(rows, []string{kind, name, name, name, fmt.Sprint(len(name) << 20), fmt.Sprint(strings.Contains(name, "unique")), "2.41"})
		}
		return rows, nil
	case strings.Contains(sql, "bt_index_check("):
		_, name, _ := strings.Cut(sql, "(")
		name, _, _ = strings.Cut(name, ":")
		s.statements = append(s.statements, "check "+name)
		if !s.indexes[name] {
			return nil, sqlError{codeCorrupted, "item order invariant violated"}
		}
		if s.closed {
			return nil, nil
		}
		return [][]string{{""}}, nil
	case word == "SELECT" && strings.Contains(sql, "pg_relation_filepath"):
		return [][]string{{"new file"}}, nil
	case s.invalid != "" && strings.Contains(sql, "indisvalid"):
		_, pattern, _ := strings.Cut(sql, "relname ~ '")
		if pattern, _, _ = strings.Cut(pattern, "'"); regexp.MustCompile(pattern).MatchString(s.invalid) {
			return [][]string{{s.invalid, fmt.Sprint(s.locked)}}, nil
		}
		return nil, nil
	case word == "SELECT":
		return nil, nil
	case word == "COMMENT":
		if s.mark = mixedMarker; strings.HasSuffix(sql, "IS NULL") {
			s.mark = ""
		}
	}
	s.statements = append(s.statements, db+": "+word+" "+rest)
	return nil, nil
}

func (s *server) check(t *testing.T, file string, job Job, differs bool) Result {
	t.Helper()
	found := versions.Findings{Databases: []string{"shop"}, Checkers: []string{"shop"}}
	if differs {
		found.Collations, found.Sorted = []versions.Collation{{DB: "shop"}, {DB: "shop", Name: "public.de"}}, []string{"another version"}
	}
	s.statements = nil
	r, err := Check(t.Context(), Params{Ask: s.ask, File: file, Role: `"repl"`, Tell: func(string) {}, Job: job}, &found)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func (s *server) want(t *testing.T, want ...string) {
	t.Helper()
	if !slices.Equal(s.statements, want) {
		t.Errorf("got statements\n%s\nwant\n%s", strings.Join(s.statements, "\n"), strings.Join(want, "\n"))
	}
}

// A standby checks each index once a day, the smallest first, and changes nothing in the database.
func TestStandby(t *testing.T) {
	file := filepath.Join(t.TempDir(), "v")
	s := server{indexes: map[string]bool{"btree_larger": true, "btree_a": true, "gin_tags": true}}
	if r := s.check(t, file, Job{}, true); r.Texts != cluster.IndexCheckUnavailable || len(r.Differs) != 1 {
		t.Errorf("without the extension: %+v", r)
	}
	s.want(t)
	s.schema = "own"
	if r := s.check(t, file, Job{}, true); r.Texts != cluster.IndexCheckPassed || r.Differs != nil {
		t.Errorf("all in order: %+v", r)
	}
	s.want(t, "check btree_a", "check btree_larger")
	s.indexes["btree_z"] = false
	if r := s.check(t, file, Job{}, true); r.Texts != cluster.IndexCheckFailed || len(r.Differs) != 1 || !strings.Contains(r.Differs[0], "btree_z") || r.Rebuild != "" {
		t.Errorf("one out of order: %+v", r)
	}
	s.want(t, "check btree_z")
	s.mark = mixedMarker // a primary with another collation version has written
	if r := s.check(t, file, Job{}, false); r.Texts != cluster.IndexCheckFailed {
		t.Errorf("the recorded version matches, but the marker is set: %+v", r)
	}
	s.mark, s.silent = "", true
	if r := s.check(t, file, Job{}, true); r.Texts != cluster.IndexCheckUnavailable {
		t.Errorf("a database that does not answer: %+v", r)
	}
}

// A primary sets the marker, verifies or rebuilds, and only then records the version.
func TestPrimary(t *testing.T) {
	file := filepath.Join(t.TempDir(), "v")
	s := server{indexes: map[string]bool{"btree_a": true, "btree_big_one": false, "btree_unique": false}}
	r := s.check(t, file, Job{Epoch: 2}, true)
	if r.Texts != cluster.IndexCheckFailed || !strings.HasPrefix(r.Rebuild, "btree_big_one in database shop (13 MB), btree_unique") {
		t.Errorf("%+v", r)
	}
	s.want(t, ": COMMENT ON ROLE \"repl\" IS '"+mixedMarker+"'", "shop: CREATE EXTENSION amcheck SCHEMA pg_catalog", "check btree_a", "check btree_unique", "check btree_big_one")

	s.schema, s.failPrefix = "pg_catalog", "REINDEX INDEX CONCURRENTLY btree_unique"
	if r = s.check(t, file, Job{Epoch: 2, Rebuild: true}, true); r.Texts != cluster.IndexCheckFailed || !strings.Contains(r.Differs[0], "(x)=(a) is duplicated") {
		t.Errorf("with duplicates: %+v", r)
	}
	s.want(t, "shop: REINDEX INDEX CONCURRENTLY btree_big_one")
	s.failPrefix = ""
	recorded := []string{`: ALTER DATABASE "shop" REFRESH COLLATION VERSION`, "shop: ALTER COLLATION public.de REFRESH VERSION", `: COMMENT ON ROLE "repl" IS NULL`}
	if r = s.check(t, file, Job{Epoch: 2, Rebuild: true}, true); r.Texts != cluster.IndexCheckNotNeeded {
		t.Errorf("after the rebuild: %+v", r)
	}
	s.want(t, append([]string{"shop: REINDEX INDEX CONCURRENTLY btree_unique", "check btree_big_one", "shop: REINDEX INDEX CONCURRENTLY btree_big_one"}, recorded...)...)

	s.indexes = map[string]bool{"btree_a": true}
	s.check(t, file, Job{}, true) // as a standby
	if s.check(t, file, Job{Epoch: 4}, true); !slices.Contains(s.statements, "check btree_a") {
		t.Errorf("the primary relied on a standby's verdict: %v", s.statements)
	}
	s.indexes["gin_tags"] = true
	if r = s.check(t, file, Job{Epoch: 4}, true); r.Texts != cluster.IndexCheckPassed || len(r.Advice) != 1 || r.Rebuild == "" || s.mark == "" {
		t.Errorf("an index that nothing can check: %+v", r)
	}
	delete(s.indexes, "gin_tags")
	s.silent = true
	if s.check(t, file, Job{Epoch: 4}, true); slices.ContainsFunc(s.statements, func(x string) bool { return strings.Contains(x, "REFRESH") }) {
		t.Errorf("a database that does not answer was taken for one without indexes: %v", s.statements)
	}
	s.silent, s.closed = false, true
	if s.check(t, file, Job{Epoch: 5}, true); slices.ContainsFunc(s.statements, func(x string) bool { return strings.Contains(x, "REFRESH") }) {
		t.Errorf("unverified indexes were taken for valid: %v", s.statements)
	}
}

// A rebuild interrupted after the swap leaves the old index behind. The primary drops it, but no user's invalid index.
func TestInterruptedRebuild(t *testing.T) {
	for _, c := range []struct {
		invalid string
		job     Job
		dropped bool
	}{
		{"btree_a_ccold", Job{Epoch: 2}, true},
		{"btree_a_ccold1", Job{Epoch: 2, Rebuild: true}, true},
		{"btree_a_ccold", Job{}, false},
		{"btree_mine", Job{Epoch: 2}, false},
	} {
		s := server{indexes: map[string]bool{"btree_a": true}, schema: "pg_catalog", invalid: c.invalid}
		s.check(t, filepath.Join(t.TempDir(), "v"), c.job, true)
		if slices.Contains(s.statements, "shop: DROP INDEX CONCURRENTLY IF EXISTS "+c.invalid) != c.dropped {
			t.Errorf("%+v: got %q", c, s.statements)
		}
	}
}

// A vacuum holds the same lock as a rebuild. Nothing cleans up after the version is recorded, so recording waits.
// Readers do not, and no index is checked twice.
func TestInterruptedRebuildDuringVacuum(t *testing.T) {
	file, job := filepath.Join(t.TempDir(), "v"), Job{Epoch: 2}
	s := server{indexes: map[string]bool{"btree_a": true}, schema: "pg_catalog", mark: mixedMarker, invalid: "btree_a_ccold", locked: true}
	for _, want := range [][]string{{"check btree_a"}, nil} {
		if r := s.check(t, file, job, true); r.Texts != cluster.IndexCheckPassed || r.Differs != nil {
			t.Errorf("during the vacuum: %+v", r)
		}
		s.want(t, want...)
	}
	s.locked = false
	s.check(t, file, job, true)
	s.want(t, "shop: DROP INDEX CONCURRENTLY IF EXISTS btree_a_ccold",
		`: ALTER DATABASE "shop" REFRESH COLLATION VERSION`, "shop: ALTER COLLATION public.de REFRESH VERSION", `: COMMENT ON ROLE "repl" IS NULL`)
}

// An image without collation versions proves nothing, and sets the marker.
func TestWithoutVersions(t *testing.T) {
	s := server{indexes: map[string]bool{"btree_a": true}}
	found := versions.Findings{Databases: []string{"shop"}, Collations: []versions.Collation{{DB: "shop", None: true}}, Sorted: []string{"version none"}}
	p := Params{Ask: s.ask, File: filepath.Join(t.TempDir(), "v"), Role: `"repl"`, Epoch: 2, Needed: true}
	if r, err := Check(t.Context(), p, &found); err != nil || r.Texts != cluster.IndexCheckUnavailable || len(r.Differs) != 1 {
		t.Errorf("%+v, %v", r, err)
	}
	s.want(t, ": COMMENT ON ROLE \"repl\" IS '"+mixedMarker+"'", "shop: CREATE EXTENSION amcheck SCHEMA pg_catalog")
}

// The extension exists only while some node needs it.
func TestExtension(t *testing.T) {
	file := filepath.Join(t.TempDir(), "v")
	s := server{indexes: map[string]bool{"btree_a": true}}
	s.check(t, file, Job{Epoch: 2, Needed: true}, false)
	s.want(t, "shop: CREATE EXTENSION amcheck SCHEMA pg_catalog")
	s.failPrefix = "CREATE"
	if r := s.check(t, file, Job{Epoch: 2, Needed: true}, false); len(r.Advice) != 1 || r.Texts != cluster.IndexCheckNotNeeded {
		t.Errorf("an image without the extension: %+v", r)
	}
	s.check(t, file, Job{Epoch: 2}, false)
	s.want(t, "shop: DROP EXTENSION IF EXISTS amcheck")
	s.check(t, file, Job{}, false)
	s.want(t)
	ask := func(context.Context, string, string) ([][]string, error) { return nil, errors.New("no answer") }
	if _, err := Check(t.Context(), Params{Ask: ask, File: file, Role: "repl"}, &versions.Findings{}); err == nil {
		t.Error("a failed query is not reported")
	}
}
