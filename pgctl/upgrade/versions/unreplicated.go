// SPDX-License-Identifier: Apache-2.0

package versions

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// Some extensions keep their indexes outside the WAL, or write records that a standby refuses. Nothing shows that on
// the primary, until a failover leaves the indexes unusable. Postgres cannot tell which extensions those are, so the
// known ones are listed here, and operators are warned of those in use, and of unlogged tables (PROTOCOL 8.6).

// unreplicatedIndexes are the extensions whose indexes standbys lack or cannot replay. All other indexes replicate
// normally.
var unreplicatedIndexes = []struct {
	extension    string
	future       bool // the problem concerns indexes not yet created
	when         func(u extensionUse) bool
	text, remedy string
}{
	{
		"pg_search", true, func(u extensionUse) bool { return u.stopsStandbys && !from27.MatchString(u.version) },
		"each new bm25 index stops the standbys, because this is ParadeDB Community",
		"they are then cloned again, and commits wait meanwhile; see examples/paradedb for the options",
	},
	{
		"pg_search", false, func(u extensionUse) bool {
			return (!u.stopsStandbys && before24.MatchString(u.version)) || from27.MatchString(u.version)
		},
		"no standby has the bm25 indexes, unless this is ParadeDB Enterprise",
		rebuiltByNewPrimary,
	},
	{
		"pgroonga", false, func(u extensionUse) bool { return !u.walLogged },
		"no standby has the indexes of PGroonga, because it does not write them into the WAL",
		"start every node with pgroonga_wal_resource_manager in shared_preload_libraries and with -c pgroonga.enable_wal_resource_manager=on, " +
			"then run REINDEX on them",
	},
	{
		"vectors", false, func(extensionUse) bool { return true },
		"no standby has the indexes of pgvecto.rs",
		rebuiltByNewPrimary + "; indexes of VectorChord or pgvector are copied",
	},
}

const rebuiltByNewPrimary = "each new primary has to rebuild them, and searches are slow or fail meanwhile"

// UnreplicatedExtensions names the extensions whose indexes standbys may lack.
func UnreplicatedExtensions() (names []string) {
	for _, n := range unreplicatedIndexes {
		names = append(names, n.extension)
	}
	return slices.Compact(names)
}

// extensionUseSQL has the rows of usedSQL that decide whether standbys lack an extension's indexes, as if each had one.
const extensionUseSQL = `SELECT 'extension', extname, extversion, '' FROM pg_extension
	UNION ALL SELECT 'indexes', extname, '1', '' FROM pg_extension
	UNION ALL SELECT 'setting', name, current_setting(name, true), ''
		FROM unnest(ARRAY['pgroonga.enable_wal', 'pgroonga.enable_wal_resource_manager']) name`

// Unreplicated names the extensions of one database whose indexes standbys lack. It is much quicker than Compare.
func Unreplicated(ctx context.Context, ask QueryFunc, db string) (names []string, err error) {
	used, err := ask(ctx, db, extensionUseSQL)
	if err != nil {
		return nil, fmt.Errorf("list extensions: %w", err)
	}
	var c comparison
	libraryDecides := func(u []string) bool { return u[0] == "extension" && u[1] == pgSearch && before24.MatchString(u[2]) }
	if slices.ContainsFunc(used, libraryDecides) {
		if c.stopsStandbys, err = pgSearchStopsStandbys(ctx, ask); err != nil {
			return nil, fmt.Errorf("search the library of %s: %w", pgSearch, err)
		}
	}
	c.findUnreplicated(db, used)
	for _, e := range c.found.Unreplicated {
		names = append(names, e.Name)
	}
	return names, nil
}

// The versions of pg_search that do not stop a standby, although their indexes are unusable there.
var (
	before24 = regexp.MustCompile(`^0\.(\d|1\d|2[0-3])(\.|$)`)
	from27   = regexp.MustCompile(`^(0\.(2[7-9]|[3-9]\d)|[1-9])`)
)

// extensionUse is how a database uses an extension.
type extensionUse struct {
	version       string
	indexes       int    // that use its access methods
	first         string // the oldest of them
	walLogged     bool   // a setting has PGroonga write its indexes into the WAL
	stopsStandbys bool   // the library of pg_search stops standbys
}

// findUnreplicated finds a database's indexes and tables that standbys lack. used has the rows of usedSQL: a kind, a
// name, a version, count or value, and for a count the oldest of the objects.
func (c *comparison) findUnreplicated(db string, used [][]string) {
	uses, logs := map[string]extensionUse{}, false
	for _, u := range used {
		e := uses[u[1]]
		switch u[0] {
		case "extension":
			e.version = u[2]
		case "indexes":
			e.indexes, _ = strconv.Atoi(u[2])
			e.first = u[3]
		case "unlogged":
			tables, _ := strconv.Atoi(u[2])
			c.unlogged.add("a failover empties tables that are UNLOGGED, and restarts their sequences", "to keep their rows, ALTER TABLE ... SET LOGGED", u[3]+" in database "+db, tables)
			continue
		case "setting":
			logs = logs || slices.Contains([]string{"on", "true", "yes", "1"}, strings.ToLower(u[2]))
			continue
		default:
			continue
		}
		uses[u[1]] = e
	}
	for _, n := range unreplicatedIndexes {
		u, there := uses[n.extension]
		u.walLogged, u.stopsStandbys = logs, c.stopsStandbys
		switch {
		case !there || !n.when(u):
		case n.future:
			c.notCopied.add(n.text, n.remedy, "database "+db, 1)
		case u.indexes > 0:
			c.found.Unreplicated = append(c.found.Unreplicated, Extension{db, n.extension})
			c.notCopied.add(n.text, n.remedy, "index "+u.first+" in database "+db, u.indexes)
		}
	}
}

// ParadeDBRefusal is the error with which ParadeDB's pg_search stops a standby: at the WAL record of each new bm25
// index, in the Community edition from 0.24 to 0.26. Only a library that may do so contains the string, whatever its
// version.
const ParadeDBRefusal = "replicas are not supported on community"

const librarySQL = `SELECT setting FROM pg_config WHERE name = 'PKGLIBDIR'`

// pgSearch names the extension whose library is searched.
const pgSearch = "pg_search"

// pgSearchStopsStandbys reports whether this image's pg_search stops standbys.
func pgSearchStopsStandbys(ctx context.Context, ask QueryFunc) (bool, error) {
	dir, err := ask(ctx, "", librarySQL)
	if err == nil && len(dir) != 1 {
		err = errors.New("no answer")
	}
	if err != nil {
		return false, fmt.Errorf("find it: %w", err)
	}
	f, err := os.Open(filepath.Join(dir[0][0], pgSearch+".so"))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil // a missing library stops no standby
	}
	if err != nil {
		return false, err
	}
	defer f.Close()
	return contains(f, []byte(ParadeDBRefusal))
}

// contains searches a stream of any size for a byte string.
func contains(r io.Reader, text []byte) (bool, error) {
	buf := make([]byte, 1<<20)
	kept := 0 // the tail of the previous chunk, where a match may begin
	for {
		n, err := io.ReadFull(r, buf[kept:])
		have := buf[:kept+n]
		if bytes.Contains(have, text) {
			return true, nil
		}
		if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
			return false, nil
		}
		if err != nil {
			return false, err
		}
		kept = copy(buf, have[len(have)-len(text)+1:])
	}
}

// PreloadsPgSearch reports whether shared_preload_libraries includes pg_search, the source of ParadeDBRefusal.
func PreloadsPgSearch(preload string) bool { return slices.Contains(libraries(preload), pgSearch) }
