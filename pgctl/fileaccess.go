// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/pgctl/data/datadir"
)

// pg_rewind and pg_basebackup fail on one file that they cannot open, such as a dump that root has left in the data
// directory. By then a rewind may have ruined this node's data, or a clone deleted it to make room. So the files of
// both nodes are checked before, and each node also checks its own periodically, to warn while nothing depends on it.
// The node's own files are those beside the database, such as its configuration.

// ErrFileAccess means that a rewind or clone has not begun, because Postgres lacks access to a file (PROTOCOL 8.13).
var ErrFileAccess = errors.New("move it out of the data directory if it is yours, or correct its owner and mode")

// fullCheckInterval is how often a FileCheck visits the database, which may have millions of files.
const fullCheckInterval = 5 * time.Minute

// FileCheck finds the files that would make a rewind, clone or base backup fail. Only one goroutine may use it.
type FileCheck struct {
	dir      *datadir.Dir
	nextFull time.Time
	inData   bool // the last run found something in the database
}

// FileCheckOf returns the check of a server's data directory.
func FileCheckOf(p *Postgres) *FileCheck { return &FileCheck{dir: p.dir} }

// Run returns the paths of a few such files.
func (c *FileCheck) Run(now time.Time) []string {
	// Denied lists the paths whose permissions prevent a use: a copy of the own files, which is cheap to check, a copy
	// of everything, or a rewind of this node's database.
	own := c.dir.Denied(datadir.CopyOwnFiles)
	if !c.inData && now.Before(c.nextFull) {
		return own
	}
	all := slices.Concat(own, c.dir.Denied(datadir.CopyAll), c.dir.Denied(datadir.RewindData))
	slices.Sort(all)
	all = slices.Compact(all)
	c.nextFull, c.inData = now.Add(fullCheckInterval), len(all) > len(own)
	return all
}

// openFilesSQL opens the source's files with the functions that are granted for pg_rewind, so it works whichever
// release runs there. No copy includes pg_stat_tmp or the lost+found of a WAL volume.
const openFilesSQL = `WITH RECURSIVE f(path, dir) AS (SELECT '.', true
	UNION ALL SELECT path || '/' || name, (pg_stat_file(path || '/' || name, true)).isdir
	FROM (SELECT path, pg_ls_dir(path, true, false) AS name FROM f WHERE dir AND path NOT IN ('./pg_stat_tmp', './pg_wal/lost+found')) entries)
	SELECT count(pg_read_binary_file(path, 0, 0, true)) FROM f WHERE NOT dir`

// openFilesLimit bounds that statement, which a named pipe would block for ever.
const openFilesLimit = 5 * time.Minute

// deniedFile matches the path and the cause in its error. Quotation marks depend on the server's language.
var deniedFile = regexp.MustCompile(`["«»] ?(.*?) ?["«»][^"«»]*: ([^:]*)$`)

// checkCopy checks the files of this node and of the source, before data is given up for a rewind or a clone.
func checkCopy(ctx context.Context, p *Postgres, env []string, use datadir.Use) error {
	if denied := p.dir.Denied(use); len(denied) > 0 {
		return fmt.Errorf("postgres cannot replace %q on this node: %w", denied[0], ErrFileAccess)
	}
	ctx, cancel := context.WithTimeout(ctx, openFilesLimit)
	defer cancel()
	_, err := p.querySourceAnyDB(ctx, env, openFilesSQL)
	if err == nil {
		return nil
	}
	if m := deniedFile.FindStringSubmatch(err.Error()); m != nil && !strings.Contains(err.Error(), libpqConnectFailure) {
		return fmt.Errorf("postgres cannot read %q on the source (%s): %w", m[1], m[2], ErrFileAccess)
	}
	return wrapUnreachable(fmt.Errorf("check the source's files: %w", err), "")
}
