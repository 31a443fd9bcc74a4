// SPDX-License-Identifier: Apache-2.0

package collate

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/pgctl/data/kit"
	"github.com/pgquorum/pgquorum/pgformat/pgmajors"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// If this image's collation library sorts differently from the one that built a database, its indexes on text are
// corrupt, and Postgres only warns. So before a cluster takes over existing data, it compares the recorded versions
// with the image's.
//
// Only a server can do that, but the data must stay unchanged. So a single-user server runs on a copy of the shared
// catalogs and of one template database.

// Run runs the image's postgres with arguments and standard input, and returns its output.
type Run func(args []string, input string) (string, error)

// TwinSQL is the OID of the twin of the default collation of d, a row of pg_database: the collation that initdb has
// imported for the same locale. Postgres 14 records a version for the twin, and none for the database.
const TwinSQL = `(SELECT min(t.oid) FROM pg_collation t WHERE t.collnamespace = 'pg_catalog'::regnamespace AND t.collprovider = 'c' ` +
	`AND t.collversion IS NOT NULL AND t.collcollate !~* '^c[.]' AND lower(replace(t.collcollate, '-', '')) = lower(replace(d.datcollate, '-', '')))`

// begin and end enclose each row of the result, among whatever else a single-user server prints.
const begin, end = "pgquorum_begin ", " pgquorum_end"

// probe is a small database that is copied and opened, and a query for name, recorded and actual version of all.
type probe struct{ database, dir, versions string }

var (
	byDatabase = probe{"template0", "base/4", "SELECT datname, datcollversion, pg_database_collation_actual_version(oid) FROM pg_database WHERE datallowconn"}
	// Nobody could refresh a twin in template0.
	byTwin = probe{"template1", "base/1", "SELECT DISTINCT 'collation ' || c.oid::regcollation || ' in template1', collversion, pg_collation_actual_version(c.oid) " +
		"FROM pg_database d JOIN pg_collation c ON c.oid = " + TwinSQL + " WHERE datallowconn"}
)

func (p probe) query() string {
	return "SELECT '" + begin + "' || name || ' has ' || coalesce(recorded, 'none') || ', here it is ' || coalesce(actual, 'none') || '" + end + "' " +
		"FROM (" + p.versions + ") v (name, recorded, actual) WHERE recorded IS DISTINCT FROM actual UNION ALL SELECT '" + begin + end + "'\n"
}

// Mismatches describes the databases of a stopped data directory whose recorded collation version differs from this
// image's, or returns "". work is a scratch directory, removed afterwards.
func Mismatches(data, work string, run Run) (differ string, err error) {
	p := byDatabase
	if major := kit.DataMajor(data); major != 0 && !pgmajors.DatabaseCollationVersion.In(major) {
		p = byTwin
		if _, err := os.Stat(filepath.Join(data, p.dir)); errors.Is(err, fs.ErrNotExist) {
			return "", nil // template1 was dropped; the running server compares the versions in each database
		}
	}
	if err := os.RemoveAll(work); err != nil {
		return "", fmt.Errorf("compare collations: %w", err)
	}
	defer func() { err = errors.Join(err, os.RemoveAll(work)) }()
	if err := copyCatalog(data, work, p.dir); err != nil {
		return "", fmt.Errorf("compare collations: copy the catalog: %w", err)
	}
	c, err := wal.ReadControl(data)
	if err != nil {
		return "", fmt.Errorf("compare collations: %w", err)
	}
	args := []string{
		"--single", "-D", work, "-c", "config_file=/dev/null", "-c", "shared_preload_libraries=", "-c", "shared_buffers=16MB",
		"-c", "log_min_messages=fatal", "-c", "search_path=pg_catalog,pg_temp",
	}
	for _, s := range c.WALSizeSettings() {
		args = append(args, "-c", s)
	}
	out, err := run(append(args, p.database), p.query())
	if err != nil {
		return "", fmt.Errorf("compare collations: %w", err)
	}
	var found []string
	parts := strings.Split(out, begin)[1:]
	for _, part := range parts {
		if text, _, ok := strings.Cut(part, end); ok && text != "" {
			found = append(found, text)
		}
	}
	if len(parts) == len(found) { // the query adds an empty row, so that a failure cannot pass for "no mismatch"
		return "", fmt.Errorf("compare collations: postgres does not answer: %q", out)
	}
	slices.Sort(found)
	return strings.Join(found, "; "), nil
}

// copyCatalog copies the files that a single-user server needs to read pg_database.
func copyCatalog(data, work, database string) error {
	for _, dir := range []string{
		"base", "pg_commit_ts", "pg_dynshmem", "pg_logical/mappings", "pg_logical/snapshots", "pg_notify", "pg_replslot", "pg_serial", "pg_snapshots",
		"pg_stat", "pg_stat_tmp", "pg_subtrans", "pg_tblspc", "pg_twophase", "pg_wal/archive_status", "pg_wal/summaries",
	} {
		if err := os.MkdirAll(filepath.Join(work, dir), 0o700); err != nil {
			return err
		}
	}
	for _, dir := range []string{"global", "pg_xact", "pg_multixact", database} {
		if err := os.CopyFS(filepath.Join(work, dir), os.DirFS(filepath.Join(data, dir))); err != nil {
			return err
		}
	}
	c, err := wal.ReadControl(data)
	if err != nil {
		return err
	}
	segment := wal.SegmentName(c.CheckpointTimeline, c.Checkpoint, c.WALSegmentSize) // holds the shutdown checkpoint
	for _, file := range []string{"PG_VERSION", filepath.Join("pg_wal", segment)} {
		text, err := os.ReadFile(filepath.Join(data, file))
		if err == nil {
			err = os.WriteFile(filepath.Join(work, file), text, 0o600)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}
