// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package commands

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// libpqEnv is what nodes may inherit from an env_file shared with an application. Each variable alone breaks a libpq
// connection.
var libpqEnv = map[string]string{
	"PGCHANNELBINDING": "require", "PGREQUIREAUTH": "md5", "PGSERVICE": "shop", "PGSSLMODE": "no-verify", "PGSSLCERTMODE": "require",
	"PGTARGETSESSIONATTRS": "standby", "PGGSSENCMODE": "require", "PGHOST": "/nowhere",
}

// TestWithoutDatabasePostgres restores a pg_dumpall --clean dump, drops database postgres, fails over, and rewinds the
// old primary (PROTOCOL 12.6). Throughout, the nodes have an application's libpq variables.
func TestWithoutDatabasePostgres(t *testing.T) {
	needs.Declare(t, needs.Nightly)
	tc := harness.StartIdleCluster(t, harness.Options{Env: libpqEnv, Minutes: 6})
	const plain = `env -i PATH="$PATH" PGUSER=postgres `
	run := func(node, line string) string {
		t.Helper()
		out, err := tc.Exec(tc.Ctx, node, line)
		tc.Must(err)
		return out
	}
	first := tc.PrimaryNode()
	before, err := tc.Status(tc.Ctx, first)
	tc.Must(err)
	run(first, `pgquorum psql -XAtq -c 'create table items as select generate_series(1, 1000) i' -c 'create database shop'`)
	output := run(first, plain+`pg_dumpall --clean --if-exists >/tmp/all.sql && `+plain+`psql -Xq -c 'delete from items where i > 400' -f /tmp/all.sql 2>&1`)
	if rows := run(first, plain+`psql -XAtc 'select count(*) from items'`); rows != "1000" {
		t.Fatalf("%s rows are restored of 1000: %s", rows, output)
	}
	run(first, plain+`psql -Xq -v ON_ERROR_STOP=1 -d shop -c 'drop database postgres' -c 'create database more'`)
	tc.AwaitRedundancy()
	if now, err := tc.Status(tc.Ctx, first); err != nil || now.Epoch != before.Epoch {
		t.Fatalf("the epoch was %d, and is %d: %v", before.Epoch, now.Epoch, err)
	}

	_, err = tc.Partition(tc.Ctx, first, harness.PostgresPort, harness.RaftPort, tc.Standbys(first)...) // ends with the container
	tc.Must(err)
	run(first, plain+`psql -Xq -d shop -c 'set synchronous_commit = local; create table lost ()' -c checkpoint`)
	tc.KillAndAwaitFailover(first)
	tc.Must(tc.ContainerOf(first).Restart(tc.Ctx))
	tc.Eventually("the old primary is rewound", func(context.Context) error {
		if log := harness.Logs(t, tc.ContainerOf(first)); !strings.Contains(log, "the data is rewound") {
			return fmt.Errorf("its log ends with %s", log[max(0, len(log)-500):])
		}
		return nil
	})
	tc.AwaitRedundancy()
	// The primary sees its standby stream before that node's own next poll of Postgres does.
	tc.Eventually("the old primary is ready", func(ctx context.Context) error {
		_, err := tc.Exec(ctx, first, "pgquorum health --ready")
		return err
	})
}
