// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package failover

import (
	"cmp"
	"context"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestWarmPrimary: the next primary gets the old one's cache, and learns of its dead rows.
func TestWarmPrimary(t *testing.T) {
	needs.Declare(t, needs.Nightly)
	tc := harness.StartCluster(t, harness.Options{})
	await := func(node, statement, want string) {
		t.Helper()
		tc.Eventually(statement+" to be "+want, func(ctx context.Context) error {
			got, err := tc.SQL(ctx, node, statement)
			return cmp.Or(err, harness.ErrorIf(got != want, "it is "+got))
		})
	}
	tc.MustSQL(tc.PrimaryNode(), `create extension pg_buffercache; create table "Products" as select generate_series(1, 100000) i`)
	tc.MustSQL(tc.PrimaryNode(), `vacuum freeze analyze "Products"`)
	tc.ExecOnPrimary("pgquorum config set shared_preload_libraries=pg_prewarm && pgquorum restart") // empties the caches
	tc.AwaitRedundancy()
	old := tc.PrimaryNode()
	next := tc.OtherNode(old)
	tc.MustSQL(old, `select count(*) from "Products"; delete from "Products" where i <= 5000;
		create unlogged table scratch as select 1;
		create function refuse() returns event_trigger language plpgsql as 'begin raise exception ''no DDL''; end';
		create event trigger refuse on ddl_command_start execute function refuse()`)
	const warm = `select count(*) > 400 from pg_buffercache where relfilenode = pg_relation_filenode('"Products"')`
	const counted = `select n_dead_tup from pg_stat_user_tables where relname = 'Products'`
	await(next, warm, "f")
	await(next, counted, "0")

	tc.SwitchOverTo(next)
	tc.CheckLogged(old, "prewarmed the next primary")
	if tc.MustSQL(next, warm) != "t" || tc.MustSQL(next, "select to_regproc('pgquorum_prewarm')") != "" {
		t.Error("the table is not cached, or our function is left")
	}
	await(next, counted, "5000")
	tc.StopAndVerify()
}
