// SPDX-License-Identifier: Apache-2.0

package versions

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/pgquorum/pgquorum/pgctl/data/collate"
	"github.com/pgquorum/pgquorum/pgformat/conf"
	"github.com/pgquorum/pgquorum/pgformat/pgmajors"
)

// Replication copies the data, but not the image. A standby whose image lacks an extension, or has another collation
// library, streams without complaint, and fails queries or misses rows once it is the primary. So each node compares
// the versions in its catalogs with those of its image. Elections prefer a node with fewer differences, and operators
// are told (PROTOCOL 5.4.e).
//
// Compare runs one query in each database, usedSQL. The first column of each row says what kind of row it is.

// QueryFunc runs a statement in a database, in a session of its own. Without a name it uses the database of our
// sessions. If the database accepts no more connections it returns nothing.
type QueryFunc func(ctx context.Context, db, sql string) ([][]string, error)

// Users choose their collations' version strings, which are sent to other nodes, hence the truncation. template0
// normally records no version.
const databasesSQL = `SELECT datname, coalesce(left(datcollversion, 100), ''), coalesce(pg_database_collation_actual_version(oid), '')
	FROM pg_database WHERE datallowconn AND datconnlimit <> -2 AND (datname <> 'template0' OR datcollversion IS NOT NULL) ORDER BY oid`

// unversionedDatabasesSQL is databasesSQL for a Postgres that records no collation version of a database.
const unversionedDatabasesSQL = `SELECT datname, '', '' FROM pg_database WHERE datallowconn AND datconnlimit <> -2 AND datname <> 'template0' ORDER BY oid`

// unversionedLocales matches the libc locales that are unversioned in every image. If a user gives one a version, that
// must not look like an image without collation versions, in which nothing is checked.
const unversionedLocales = `'^(c|posix|c[.].*)$'`

// extensionsSQL lists the extensions of this image: each version that it can install, and its default version.
const extensionsSQL = `SELECT v.name, v.version, coalesce(e.default_version, '')
	FROM pg_available_extension_versions() v JOIN pg_available_extensions() e ON e.name = v.name`

// usedSQL lists what a database uses: its extensions, those that this image can update, the collations in use, the
// indexes of each extension with an access method, PGroonga's WAL settings, and unlogged tables. pg_depend has no
// entries for pinned collations, such as unicode.
const usedSQL = `SELECT 'extension', extname, extversion, (pg_get_userbyid(extowner) = current_user)::text FROM pg_extension
	UNION ALL SELECT 'update', extname, extversion, default_version
		FROM pg_extension JOIN pg_available_extensions() a ON name = extname AND default_version <> extversion, pg_extension_update_paths(extname)
		WHERE source = extversion AND target = default_version AND path IS NOT NULL
	UNION ALL SELECT 'collation', oid::regcollation::text, left(collversion, 100), coalesce(pg_collation_actual_version(oid), '') FROM (
		SELECT oid, collname, collversion FROM pg_collation c WHERE collversion IS NOT NULL AND NOT pg_is_other_temp_schema(collnamespace)
		AND NOT (collprovider = 'c' AND collcollate ~* ` + unversionedLocales + `)
		AND (EXISTS (SELECT FROM pg_depend WHERE refclassid = 'pg_collation'::regclass AND refobjid = c.oid)
			OR oid < 10000 AND oid IN (SELECT unnest(indcollation::oid[]) FROM pg_index)) OFFSET 0) used
	UNION ALL SELECT 'indexes', e.extname, count(*)::text, min(c.oid)::regclass::text FROM pg_extension e
		JOIN pg_depend d ON refclassid = 'pg_extension'::regclass AND refobjid = e.oid AND classid = 'pg_am'::regclass
		JOIN pg_class c ON c.relam = d.objid AND c.relkind = 'i' AND c.relpersistence = 'p' GROUP BY e.extname
	UNION ALL SELECT 'unlogged', '', count(*)::text, min(oid)::regclass::text FROM pg_class WHERE relkind = 'r' AND relpersistence = 'u' HAVING count(*) > 0
	UNION ALL ` + subscribedSQL + `
	UNION ALL SELECT 'setting', name, current_setting(name, true), ''
		FROM unnest(ARRAY['pgroonga.enable_wal', 'pgroonga.enable_wal_resource_manager']) name
	UNION ALL ` + functionSettingsSQL

const preloadSQL = `SELECT current_setting('shared_preload_libraries'), current_setting('server_version_num')::int / 10000`

// twinSQL continues usedSQL for Postgres 14, which records no version for a database's default collation. It does for
// the "twin", the entry of pg_collation that initdb has imported for the same locale, so that counts as used.
const twinSQL = `
	UNION SELECT 'collation', oid::regcollation::text, left(collversion, 100), coalesce(pg_collation_actual_version(oid), '')
		FROM pg_collation WHERE oid = (SELECT ` + collate.TwinSQL + ` FROM pg_database d WHERE datname = current_database())`

// preloaded are extensions whose library must be loaded when the server starts. Without it the server runs, but the
// first query that uses the extension fails.
var preloaded = []string{"citus", "pg_cron", "pg_stat_statements", "pg_search", "pgaudit", "timescaledb", "vchord", "vectors"}

// libraries are the names in shared_preload_libraries, however they are written.
func libraries(setting string) []string {
	var names []string
	for name := range strings.SplitSeq(setting, ",") {
		names = append(names, strings.TrimSuffix(path.Base(strings.Trim(name, ` "`)), ".so"))
	}
	return names
}

// Findings is the result of Compare. Its messages are for operators, and each gives a remedy.
type Findings struct {
	Differs   []string            // mismatches between this image and the data, except collations
	Lacks     bool                // one of them is a missing extension or library
	Updates   []string            // extensions that are newer in this image than in the data
	NotCopied []string            // what standbys do not have, or cannot replay
	Unlogged  []string            // unlogged tables, which a failover empties; may be intended
	Lowered   SyncCommitOverrides // overrides of synchronous_commit

	Databases   []string    // those that allow connections
	Collations  []Collation // those with a version mismatch
	Sorted      []string    // Collations as messages, for when the indexes are unverified
	FirstSorted string      // the first of those, without its remedy
	Checkers    []string    // databases in which package indexcheck has created amcheck
	ByTwin      bool        // a default collation has the version of its twin in pg_collation; see twinSQL

	Unreplicated []Extension // those with indexes that standbys lack
}

// Extension is an extension in one database.
type Extension struct{ DB, Name string }

// Collation is a collation whose recorded version differs from this image's.
type Collation struct {
	DB   string
	Name string // as it is written in SQL; empty: the default of this database
	None bool   // this image reports no version
	Bare bool   // no version is recorded: the data comes from such an image
}

// RefreshSQL returns the statement that records this image's version.
func (c Collation) RefreshSQL() string {
	switch {
	case c.Name != "":
		return "ALTER COLLATION " + c.Name + " REFRESH VERSION"
	case c.Bare: // REFRESH refuses that
		return "UPDATE pg_database SET datcollversion = pg_database_collation_actual_version(oid) WHERE datname = " + conf.QuoteLiteral(c.DB)
	}
	return "ALTER DATABASE " + conf.QuoteIdent(c.DB) + " REFRESH COLLATION VERSION"
}

// AmcheckExtension is the extension that verifies indexes. pgquorum creates and drops it as needed.
const AmcheckExtension = "amcheck"

// finding is one message, with the places that it applies to.
type finding struct {
	text, remedy, first string
	places              int
}

func (f finding) String() string { return f.fact() + ": " + strings.ToValidUTF8(f.remedy, "?") }

// fact is the message without its remedy.
func (f finding) fact() string {
	where := f.first
	if f.places > 1 {
		where += fmt.Sprintf(" and %d more", f.places-1)
	}
	return strings.ToValidUTF8(fmt.Sprintf("%s (%s)", f.text, where), "?")
}

// findings holds each message once, however many databases it applies to. Otherwise nodes with the same image could
// disagree, because one has not yet replayed a CREATE DATABASE.
type findings []finding

func (all *findings) add(text, remedy, where string, places int) {
	i := slices.IndexFunc(*all, func(f finding) bool { return f.text == text })
	if i < 0 {
		i = len(*all)
		*all = append(*all, finding{text: text, remedy: remedy, first: where})
	}
	(*all)[i].places += places
}

func (all findings) messages() []string {
	out := make([]string, len(all))
	for i, f := range all {
		out[i] = f.String()
	}
	return out
}

const sameImage = "use the same image on every node"

type comparison struct {
	installs            map[string]string  // name of an extension to the version that this image installs
	has                 map[[2]string]bool // each extension and version that this image can install
	loaded              []string           // at the start of this server
	stopsStandbys       bool               // the library of pg_search stops standbys
	differs, notCopied  findings
	updates, collations findings
	unlogged            findings
	found               Findings
}

func (c *comparison) add(db, text, remedy string) { c.differs.add(text, remedy, "database "+db, 1) }

// compareCollation compares a collation's recorded version with this image's. Alpine and the C collation have no
// versions. name is empty for a database's default.
func (c *comparison) compareCollation(db, name, data, here string) {
	if data == here {
		return
	}
	x, what := Collation{DB: db, Name: name, None: here == "", Bare: data == ""}, "the collation of databases"
	if name != "" {
		what = "collation " + name
	}
	c.found.Collations = append(c.found.Collations, x)
	c.collations.add(fmt.Sprintf("%s has version %s in this image, and the data was sorted by %s", what, orNone(here), orNone(data)),
		sameImage+", then REINDEX and "+x.RefreshSQL(), "database "+db, 1)
}

// compareExtension compares an installed extension. ours: our role created it. newer: this image can update it.
func (c *comparison) compareExtension(db, name, version string, ours, newer bool) {
	if name == AmcheckExtension { // pgquorum creates it for its own checks, so its absence is no difference
		if ours {
			c.found.Checkers = append(c.found.Checkers, db)
		}
		return
	}
	if slices.Contains(preloaded, name) && !slices.Contains(c.loaded, name) {
		c.found.Lacks = true
		c.add(db, fmt.Sprintf("extension %s needs %[1]s in shared_preload_libraries, where this node does not have it", name),
			"add it with `pgquorum config set shared_preload_libraries=...` and run `pgquorum restart`; if the container's arguments have that setting, add it there")
	}
	other := c.installs[name]
	switch {
	case newer, c.has[[2]string{name, version}]:
	case other == "":
		c.found.Lacks = true
		c.add(db, fmt.Sprintf("extension %s is not in this image", name), sameImage)
	default:
		c.add(db, fmt.Sprintf("extension %s is %s in this image, and %s in the data", name, other, version),
			sameImage)
	}
}

func orNone(version string) string {
	if version == "" {
		return "none"
	}
	return version
}

// Compare compares the catalogs with this image, and finds indexes that standbys lack.
func Compare(ctx context.Context, ask QueryFunc) (Findings, error) {
	extensions, err := ask(ctx, "", extensionsSQL)
	if err != nil {
		return Findings{}, fmt.Errorf("list extensions: %w", err)
	}
	preload, err := ask(ctx, "", preloadSQL)
	if err == nil && len(preload) != 1 {
		err = errors.New("no answer")
	}
	if err != nil {
		return Findings{}, fmt.Errorf("read shared_preload_libraries: %w", err)
	}
	major, _ := strconv.Atoi(preload[0][1])
	byTwin, listDatabases, listUsed := !pgmajors.DatabaseCollationVersion.In(major), databasesSQL, usedSQL
	if byTwin {
		listDatabases, listUsed = unversionedDatabasesSQL, usedSQL+twinSQL
	}
	databases, err := ask(ctx, "", listDatabases)
	if err != nil {
		return Findings{}, fmt.Errorf("list databases: %w", err)
	}
	lowered, err := ask(ctx, "", roleSettingsSQL)
	if err != nil {
		return Findings{}, fmt.Errorf("list overrides of synchronous_commit: %w", err)
	}
	c := comparison{installs: map[string]string{}, has: map[[2]string]bool{}, loaded: libraries(preload[0][0])}
	for _, e := range extensions {
		c.has[[2]string{e[0], e[1]}], c.installs[e[0]] = true, e[2]
	}
	c.found.ByTwin = byTwin
	c.found.Lowered.addRoleSettings(lowered)
	if c.installs[pgSearch] != "" {
		if c.stopsStandbys, err = pgSearchStopsStandbys(ctx, ask); err != nil {
			return Findings{}, fmt.Errorf("search the library of %s: %w", pgSearch, err)
		}
	}
	for _, d := range databases {
		db := d[0]
		c.found.Databases = append(c.found.Databases, db)
		c.compareCollation(db, "", d[1], d[2])
		used, err := ask(ctx, db, listUsed)
		if err != nil {
			return Findings{}, fmt.Errorf("inspect database %s: %w", db, err)
		}
		c.findUnreplicated(db, used)
		c.compareDatabase(db, used)
	}
	c.found.Differs, c.found.NotCopied = c.differs.messages(), c.notCopied.messages()
	c.found.Updates, c.found.Sorted, c.found.Unlogged = c.updates.messages(), c.collations.messages(), c.unlogged.messages()
	if len(c.collations) > 0 {
		c.found.FirstSorted = c.collations[0].fact()
	}
	return c.found, nil
}

// compareDatabase compares what a database uses with this image.
func (c *comparison) compareDatabase(db string, used [][]string) {
	newer := map[string]bool{}
	for _, u := range used {
		if u[0] == "update" && u[1] != AmcheckExtension {
			newer[u[1]] = true
			c.updates.add(fmt.Sprintf("extension %s is %s in this image, and %s in the data", u[1], u[3], u[2]),
				"when every node has this image, run ALTER EXTENSION "+u[1]+" UPDATE", "database "+db, 1)
		}
	}
	for _, u := range used {
		switch u[0] {
		case "extension":
			c.compareExtension(db, u[1], u[2], u[3] == "true", newer[u[1]])
		case "collation":
			c.compareCollation(db, u[1], u[2], u[3])
		case "subscription":
			c.found.Lowered = append(c.found.Lowered, subscription(db, u[1], u[2]))
		case "lowers":
			c.found.Lowered = append(c.found.Lowered, SyncCommitOverride{Who: "function " + u[1] + " in database " + db})
		}
	}
}
