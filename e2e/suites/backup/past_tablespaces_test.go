// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package backup

import (
	"testing"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestRestoreWithTablespaces takes a running cluster back and forth. One tablespace is in the base backup. The other is created
// after it, and dropped after the target.
func TestRestoreWithTablespaces(t *testing.T) {
	needs.Declare(t, needs.Long, needs.Root)
	tc := harness.StartIdleCluster(t, harness.Options{Env: harness.StartS3(t, t.TempDir()).Env(), Mounts: harness.TablespaceMounts(t)})
	tc.FillTablespace()
	primary := tc.PrimaryNode()
	tc.MustSQL(primary, "CHECKPOINT")
	tc.MustExec(primary, "pgquorum backup --wait")
	tc.CreateTablespace(primary, "late", "/var/lib/postgresql/late", harness.HangTimeout)
	tc.AwaitRedundancy()
	for _, statement := range []string{"SELECT pg_create_restore_point('whole')", "DELETE FROM big; DROP TABLE in_late", "DROP TABLESPACE late"} {
		tc.MustSQL(primary, statement)
	}
	count := func(table, want string) {
		tc.AwaitRedundancy()
		for _, node := range tc.Nodes() {
			tc.WaitOutput(node, `psql -U postgres -Atc "SELECT '=' || count(*) FROM `+table+`"`, "="+want, 0)
		}
	}
	tc.Confirm(primary, "pgquorum restore --at point:whole")
	count("in_late", "1000")
	tc.CheckTablespace()
	tc.Confirm(primary, "pgquorum restore --undo")
	count("big", "0")
	tc.AwaitTablespaceCopies()
}
