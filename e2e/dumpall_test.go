// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"
)

// applicationsEnv is what nodes get from an env_file that they share with an application. Each of these alone keeps a client out.
var applicationsEnv = map[string]string{
	"PGCHANNELBINDING": "require", "PGREQUIREAUTH": "md5", "PGSERVICE": "shop", "PGSSLMODE": "no-verify", "PGSSLCERTMODE": "require",
	"PGTARGETSESSIONATTRS": "standby", "PGGSSENCMODE": "require", "PGHOST": "/nowhere",
}

// TestWithoutDatabasePostgres restores a dump of pg_dumpall --clean, drops database postgres, fails over, and rewinds the old primary
// (PROTOCOL 12.6). All along, the nodes have an application's variables of libpq.
func TestWithoutDatabasePostgres(t *testing.T) {
	w := quietWorld(t, setup{project: "pgq-dumpall", port: 26851, env: applicationsEnv, minutes: 6})
	const plain = `env -i PATH="$PATH" PGUSER=postgres `
	run := func(node, line string) string {
		t.Helper()
		out, err := w.exec(w.ctx, node, line)
		w.must(err)
		return out
	}
	first := w.primary()
	before, err := w.Status(w.ctx, first)
	w.must(err)
	run(first, `pgquorum psql -XAtq -c 'create table items as select generate_series(1, 1000) i' -c 'create database shop'`)
	said := run(first, plain+`pg_dumpall --clean --if-exists >/tmp/all.sql && `+plain+`psql -Xq -c 'delete from items where i > 400' -f /tmp/all.sql 2>&1`)
	if rows := run(first, plain+`psql -XAtc 'select count(*) from items'`); rows != "1000" {
		t.Fatalf("%s rows are restored of 1000: %s", rows, said)
	}
	run(first, plain+`psql -Xq -v ON_ERROR_STOP=1 -d shop -c 'drop database postgres' -c 'create database more'`)
	w.redundant(30 * time.Second)
	if now, err := w.Status(w.ctx, first); err != nil || now.Epoch != before.Epoch {
		t.Fatalf("the epoch was %d, and is %d: %v", before.Epoch, now.Epoch, err)
	}

	_, err = w.cut(w.ctx, first, postgresPort, raftPort, w.standbys(first)...) // ends with the container
	w.must(err)
	run(first, plain+`psql -Xq -d shop -c 'set synchronous_commit = local; create table lost ()' -c checkpoint`)
	w.failsOver(first)
	w.must(w.container(first).Restart(w.ctx))
	w.until("the old primary is rewound", func(context.Context) error {
		if log := logs(t, w.container(first)); !strings.Contains(log, "the data are rewound") {
			return fmt.Errorf("its log ends with %s", log[max(0, len(log)-500):])
		}
		return nil
	})
	w.redundant(60 * time.Second)
	run(first, "pgquorum health --ready")
}
