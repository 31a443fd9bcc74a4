// SPDX-License-Identifier: Apache-2.0

package warmup

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/poll"
)

// A standby's shared_buffers lack the pages that the primary's clients only read, so it would be slow at first as the
// primary. pg_prewarm can copy the list of pages:
//
//  1. The primary dumps the list of its cached blocks to a file, and reads that.
//  2. In each database it declares the function pg_prewarm, which reaches the standby through the WAL.
//  3. It sends the blocks in batches, which the standby loads with that function. Then it drops the function.

// Cache is the shared_buffers of a server.
type Cache struct {
	Query   Query
	DataDir string
}

const blocksFile = "autoprewarm.blocks"

// The library is usually loaded without its extension, so we declare its functions for as long as we need them. If one is
// left behind in pg_catalog, no dump has it, and it checks its caller's privileges.
const (
	withoutEventTriggers = "SET session_replication_role = replica; "

	enabledSQL = "SELECT FROM pg_settings WHERE name = 'pg_prewarm.autoprewarm' AND setting = 'on'"
	dumpSQL    = withoutEventTriggers + `BEGIN; CREATE FUNCTION pg_temp.dump() RETURNS int8 LANGUAGE c AS '$libdir/pg_prewarm', 'autoprewarm_dump_now';
		SELECT pg_temp.dump(); ROLLBACK`

	prewarm   = "pg_catalog.pgquorum_prewarm"
	createSQL = withoutEventTriggers + "CREATE OR REPLACE FUNCTION " + prewarm + "(regclass, text, text, int8, int8) RETURNS int8 LANGUAGE c AS '$libdir/pg_prewarm', 'pg_prewarm'"
	dropSQL   = withoutEventTriggers + "DROP FUNCTION IF EXISTS " + prewarm

	// A relation may have been dropped or truncated since the list was made.
	loadSQL = `SET lock_timeout = '200ms'; WITH ranges AS MATERIALIZED (
		SELECT c.oid, name, first, least(last, pg_relation_size(c.oid, name) / current_setting('block_size')::int - 1) AS last
		FROM json_to_recordset('%s') r (tablespace oid, filenode oid, fork int, first int8, last int8)
		JOIN (VALUES (0, 'main'), (1, 'fsm'), (2, 'vm')) f (fork, name) USING (fork)
		JOIN pg_class c ON c.oid = pg_filenode_relation(r.tablespace, filenode) AND relpersistence = 'p')
		SELECT coalesce(sum(` + prewarm + `(oid, 'buffer', name, first, last)), 0) FROM ranges WHERE first <= last`
)

// Loader has a standby read blocks, and returns how many it has read.
type Loader func(context.Context, cluster.Blocks) (int, error)

// CopyTo passes the blocks in a primary's cache to a standby, if pg_prewarm is preloaded. After an error it goes on
// with the other blocks, until ctx ends.
func (c Cache) CopyTo(ctx context.Context, load Loader) (loaded int, err error) {
	if enabled, err := c.Query(ctx, "", enabledSQL); len(enabled) == 0 {
		return 0, err
	}
	cached, err := c.list(ctx)
	if err != nil {
		return 0, err
	}
	databases, err := c.Query(ctx, "", databasesSQL)
	for _, db := range databases {
		oid, _ := strconv.ParseUint(db[1], 10, 32)
		if blocks := cached[uint32(oid)]; blocks != nil && ctx.Err() == nil {
			n, errDatabase := c.copyDatabase(ctx, db[0], uint32(oid), blocks, load)
			loaded, err = loaded+n, cmp.Or(err, errDatabase)
		}
	}
	return loaded, cmp.Or(ctx.Err(), err)
}

func (c Cache) list(ctx context.Context) (map[uint32]cachedBlocks, error) {
	if _, err := c.Query(ctx, "", dumpSQL); err != nil {
		return nil, err
	}
	file, err := os.Open(filepath.Join(c.DataDir, blocksFile))
	if err != nil {
		return nil, err
	}
	defer file.Close()
	return readBlocks(file)
}

func (c Cache) copyDatabase(ctx context.Context, name string, oid uint32, blocks cachedBlocks, load Loader) (loaded int, err error) {
	if _, err := c.Query(ctx, name, createSQL); err != nil {
		return 0, err
	}
	for ranges := range blocks.batches() {
		n, errBatch := load(ctx, cluster.Blocks{Database: oid, Ranges: ranges})
		loaded, err = loaded+n, cmp.Or(err, errBatch)
		if ctx.Err() != nil {
			break
		}
	}
	cleanup, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	_, errDrop := c.Query(cleanup, name, dropSQL)
	return loaded, cmp.Or(err, errDrop)
}

const undefinedFunction = "42883"

// Load is the Loader of a standby. It waits until the standby has replayed the declaration of the function.
func (c Cache) Load(ctx context.Context, b cluster.Blocks) (int, error) {
	db, err := c.Query(ctx, "", fmt.Sprintf("%s AND oid = %d", databasesSQL, b.Database))
	if len(db) == 0 {
		return 0, err
	}
	ranges, _ := json.Marshal(b.Ranges) // only numbers
	for pace := poll.Begin(50 * time.Millisecond); ; {
		rows, err := c.Query(ctx, db[0][0], fmt.Sprintf(loadSQL, ranges))
		if len(rows) > 0 {
			return strconv.Atoi(rows[0][0])
		}
		var e interface{ SQLState() string }
		if !errors.As(err, &e) || e.SQLState() != undefinedFunction {
			return 0, err
		}
		if !pace.Next(ctx) {
			return 0, errors.New("its replay is too far behind")
		}
	}
}
