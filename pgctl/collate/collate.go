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

	"github.com/pgquorum/pgquorum/pgctl/wal"
)

// Run runs the image's postgres with arguments and standard input, and returns its output.
type Run func(args []string, input string) (string, error)

// template0 is the database that is copied and opened. It always exists, is small, and has had OID 4 since Postgres 15.
const template0 = "base/4"

const (
	begin, end = "pgquorum_begin ", " pgquorum_end"
	query      = "SELECT '" + begin + "' || datname || ' has ' || coalesce(datcollversion, 'none') || ', here it is ' || " +
		"coalesce(pg_catalog.pg_database_collation_actual_version(oid), 'none') || '" + end + "' FROM pg_catalog.pg_database " +
		"WHERE datallowconn AND datcollversion IS DISTINCT FROM pg_catalog.pg_database_collation_actual_version(oid) " +
		"UNION ALL SELECT '" + begin + end + "'\n"
)

// Mismatches describes the databases of a stopped data directory whose recorded collation version differs from this
// image's, or returns "". work is a scratch directory, removed afterwards.
func Mismatches(data, work string, run Run) (differ string, err error) {
	if err := os.RemoveAll(work); err != nil {
		return "", fmt.Errorf("compare collations: %w", err)
	}
	defer func() { err = errors.Join(err, os.RemoveAll(work)) }()
	if err := copyCatalog(data, work); err != nil {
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
	out, err := run(append(args, "template0"), query)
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
	if len(parts) == len(found) {
		return "", fmt.Errorf("compare collations: postgres does not answer: %q", out)
	}
	slices.Sort(found)
	return strings.Join(found, "; "), nil
}

// copyCatalog copies the files that a single-user server needs to read pg_database.
func copyCatalog(data, work string) error {
	for _, dir := range []string{
		"base", "pg_commit_ts", "pg_dynshmem", "pg_logical/mappings", "pg_logical/snapshots", "pg_notify", "pg_replslot", "pg_serial", "pg_snapshots",
		"pg_stat", "pg_stat_tmp", "pg_subtrans", "pg_tblspc", "pg_twophase", "pg_wal/archive_status", "pg_wal/summaries",
	} {
		if err := os.MkdirAll(filepath.Join(work, dir), 0o700); err != nil {
			return err
		}
	}
	for _, dir := range []string{"global", "pg_xact", "pg_multixact", template0} {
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
