// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package harness

import (
	"fmt"
	"testing"
)

// TablespaceMounts gives each node a directory of its own at /space, for Options.Mounts.
func TablespaceMounts(t *testing.T) map[string]string {
	return map[string]string{"pg1:/space": t.TempDir(), "pg2:/space": t.TempDir(), "pg3:/space": t.TempDir()}
}

// FillTablespace creates a tablespace at /space, with tables of each kind and a database.
func (tc *Cluster) FillTablespace() {
	tc.T.Helper()
	for _, node := range tc.Nodes() {
		tc.MustExec(node, "chown postgres /space")
	}
	primary := tc.PrimaryNode()
	tc.CreateTablespace(primary, "space", "/space", HangTimeout)
	tc.MustSQL(primary, "SET default_tablespace = space; CREATE TABLE big AS SELECT generate_series(1, 100000) i; CREATE INDEX ON big (i); CREATE UNLOGGED TABLE passing AS SELECT 1")
	tc.MustSQL(primary, "CREATE DATABASE spaced TABLESPACE space")
}

// CheckTablespace reads that on every node.
func (tc *Cluster) CheckTablespace() {
	tc.T.Helper()
	for _, node := range tc.Nodes() {
		tc.WaitOutput(node, `psql -U postgres -At -c "SELECT count(*), (SELECT i FROM big WHERE i = 777) FROM big"`, "100000|777", 0)
		tc.CheckOutput(node, 0, `psql -U postgres -At spaced -c "SELECT '=' || pg_tablespace_location(oid) FROM pg_tablespace"`, "=/space")
	}
}

// AwaitTablespaceCopies waits until no node has more versions of it than data directories.
func (tc *Cluster) AwaitTablespaceCopies() {
	tc.T.Helper()
	const count = "$(find %s -maxdepth 3 -name '%s' | tee /dev/stderr | wc -l)"
	for _, node := range tc.Nodes() {
		tc.WaitOutput(node, fmt.Sprintf("! test -e /var/lib/postgresql/pgquorum/other.json && test "+count+" = "+count,
			"/space", "PG_[0-9]*", "/var/lib/postgresql", "pg_tblspc"), "", 0)
	}
}
