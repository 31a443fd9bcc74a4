// SPDX-License-Identifier: Apache-2.0

package pgremote

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/pgquorum/pgquorum/pgctl/data/collate"
)

// A physical copy of a server works only under the same major version, with the same libraries, extensions and
// collations. Otherwise it fails to start, or worse, has wrong indexes. So before a node clones a server outside the
// cluster, it takes a Survey of that, and compares it with its own Image.

// Locale is a locale of a collation provider, as pg_database has them.
type Locale struct{ Provider, Name string }

// Collation is the default collation of a database, with the version of the library that sorts by it.
type Collation struct {
	Locale
	Version string
}

// Survey is what a copy of a server needs of the image that runs it.
type Survey struct {
	Major      int
	WALLevel   string
	Superuser  string // who can log in; empty: there is none
	Libraries  string // shared_preload_libraries; empty also if the role may not see it
	Collations []Collation
	Extensions []string // of the databases that the role may enter
}

// serverSQL finds a superuser as whom this node can log in to its read-only copy, where it can create no role. It
// prefers the role of another pgquorum cluster, so that none of the user's has to be borrowed.
const serverSQL = `SELECT current_setting('server_version_num')::int / 10000, current_setting('wal_level'),
	(SELECT rolname FROM pg_roles WHERE rolsuper AND rolcanlogin ORDER BY rolname <> 'pgquorum_local', oid LIMIT 1),
	(SELECT setting FROM pg_settings WHERE name = 'shared_preload_libraries')`

// databasesSQL goes through JSON, because the columns for locales differ between major versions.
const databasesSQL = `SELECT datname, coalesce(j->>'datlocprovider', 'c'), coalesce(j->>'datlocale', j->>'daticulocale', j->>'datcollate'),
	CASE WHEN j ? 'datcollversion' THEN j->>'datcollversion' ELSE (SELECT collversion FROM pg_collation WHERE oid = ` + collate.TwinSQL + `) END
	FROM pg_database d, to_jsonb(d) j WHERE datallowconn AND datname <> 'template0' ORDER BY 1`

// Survey examines a server before it is cloned (PROTOCOL 23.2).
func (u URL) Survey(ctx context.Context, h Host) (v Survey, err error) {
	s, err := u.connect(ctx, h, u.Database)
	if err != nil {
		return v, err
	}
	defer s.Close()
	row, err := s.row(ctx, serverSQL, 4)
	if err != nil {
		return v, fmt.Errorf("examine %s: %w", h, err)
	}
	v.Major, _ = strconv.Atoi(row[0])
	v.WALLevel, v.Superuser, v.Libraries = row[1], row[2], row[3]
	databases, err := s.query(ctx, databasesSQL)
	if err != nil {
		return v, fmt.Errorf("examine %s: %w", h, err)
	}
	for _, d := range databases {
		if c := (Collation{Locale{d[1], d[2]}, d[3]}); !slices.Contains(v.Collations, c) {
			v.Collations = append(v.Collations, c)
		}
		if d[0] != "template1" { // a session there would fail the user's CREATE DATABASE
			v.Extensions = append(v.Extensions, u.extensions(ctx, h, d[0])...)
		}
	}
	slices.Sort(v.Extensions)
	v.Extensions = slices.Compact(v.Extensions)
	return v, ctx.Err()
}

// extensions lists those of a database. If it cannot be entered, the cluster reports missing ones after its promotion.
func (u URL) extensions(ctx context.Context, h Host, database string) []string {
	s, err := u.connect(ctx, h, database)
	if err != nil {
		return nil
	}
	defer s.Close()
	rows, _ := s.query(ctx, "SELECT extname FROM pg_extension")
	return slices.Concat(rows...)
}

// Image is what an image has of the things in a Survey.
type Image struct {
	Major            int
	MissingLibraries string
	Extensions       []string
	Collations       map[Locale]string // the version here; absent if the locale is missing
}

// Obstacles lists why an image could not run a copy of the server, each with its remedy.
func (v Survey) Obstacles(here Image) (all []string) {
	if v.Major != here.Major {
		return []string{fmt.Sprintf("it runs Postgres %d, and this image has %d: use an image with %[1]d, and run pgquorum upgrade after the promotion", v.Major, here.Major)}
	}
	if v.WALLevel == "minimal" {
		all = append(all, "it has wal_level=minimal: set wal_level=replica and max_wal_senders=10 there, and restart it")
	}
	if v.Superuser == "" {
		all = append(all, "it has no superuser who can log in: create one there")
	}
	if here.MissingLibraries != "" {
		all = append(all, "it preloads libraries that this image lacks: "+here.MissingLibraries)
	}
	if missing := slices.DeleteFunc(slices.Clone(v.Extensions), func(e string) bool { return slices.Contains(here.Extensions, e) }); len(missing) > 0 {
		all = append(all, "it has extensions that this image lacks: "+strings.Join(missing, ", ")+": use an image that has them, or drop them there")
	}
	for _, c := range v.Collations {
		switch version, found := here.Collations[c.Locale]; {
		case !found:
			all = append(all, "it has a database with the locale "+c.Name+", which this image lacks: use an image that has it")
		case c.Version == "" && version != "" && !strings.HasPrefix(strings.ToLower(c.Name), "c."): // C.UTF-8 has a version only before Postgres 16
			all = append(all, fmt.Sprintf("it records no collation version for %s, as on Alpine, and this image sorts by version %s, so its indexes may be wrong here: "+
				"use an image on the same system, or move the data with pg_dump", c.Name, version))
		case c.Version != "" && version != c.Version:
			all = append(all, fmt.Sprintf("it sorts %s by collation version %s, and this image by %s, so its indexes would be wrong here: "+
				"use an image on the same release of the same system", c.Name, c.Version, version))
		}
	}
	return all
}
