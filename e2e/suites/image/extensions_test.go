// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package image

import (
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/manual"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestExtensions takes PostGIS, pgvector, pg_cron, TimescaleDB and pg_textsearch through a switchover and a failover with a kept
// session, a scrub and a point-in-time restore.
func TestExtensions(t *testing.T) {
	needs.Declare(t, needs.Nightly)
	packages, timescale := families[0], families[1]
	tc := harness.StartIdleCluster(t, harness.Options{
		Image: packages.build(t), Env: harness.StartS3(t, "").Env(),
		Args: []string{"-c", "shared_preload_libraries=timescaledb,pg_cron,pg_textsearch", "-c", "timescaledb.telemetry_level=off"},
	})
	tc.RestartGatewayOn(harness.Image())
	for _, name := range []string{"timescaledb", "postgis", "vector"} {
		tc.MustSQL(tc.PrimaryNode(), "create extension if not exists "+name)
	}
	tc.MustSQL(tc.PrimaryNode(), packages.setupSQL+"; "+timescale.setupSQL)
	tc.MustSQL(tc.PrimaryNode(), manual.Block(t, "bm25-index"))
	t.Log(tc.MustSQL(tc.PrimaryNode(), "select extname, extversion from pg_extension"))
	tc.WaitBackupStatus(func(line string) bool { return strings.Contains(line, "restorable to any time") })

	use := openExtensionSession(tc)
	use("at first")
	tc.SwitchOverTo(tc.OtherNode(tc.PrimaryNode()))
	use("after a switchover")
	killed := tc.AwaitRedundancy().Primary
	primary := tc.KillAndAwaitFailover(killed)
	use("after a failover")
	tc.Must(tc.ContainerOf(killed).Restart(tc.Ctx))
	tc.AwaitRedundancy()
	t.Log(tc.ExecOnPrimary("pgquorum verify"))

	tc.MustSQL(primary, "select pg_create_restore_point('whole')")
	tc.MustSQL(primary, "drop table places, items, articles; drop table load; select cron.unschedule('tick')")
	tc.CheckOutput(primary, 0, "pgquorum dump --at point:whole -t items", "[5,5,1]")
	tc.Confirm(primary, "pgquorum restore --at point:whole")
	tc.AwaitRedundancy()
	openExtensionSession(tc)("after a restore")
	tc.ExecOnPrimary("pgquorum verify")
}

// bootsMissingFromIndex also covers the rows that earlier primaries have added.
const bootsMissingFromIndex = `select count(*)::text from articles where body like 'boots%'
	and body <> all (array(select body from articles order by body <@> to_bm25query('boot', 'articles_body_idx') limit 100))`

// openExtensionSession connects to the gateway. use writes and reads with each extension, always in that session.
func openExtensionSession(tc *harness.Cluster) (use func(when string)) {
	address, err := tc.Address()
	tc.Must(err)
	session, err := tc.Connect(tc.Ctx, address)
	tc.Must(err)
	tc.T.Cleanup(func() { _ = session.Close(tc.Ctx) })
	_, err = session.Exec(tc.Ctx, "set enable_seqscan = off; set hnsw.ef_search = 77")
	tc.Must(err)
	return func(when string) {
		tc.T.Helper()
		for _, q := range [][2]string{
			{"update places set at = st_translate(at, 0, 1) where id = 4000 returning id::text", "4000"},
			{"update items set v = v + '[0, 1, 0]' where id = 1500 returning id::text", "1500"},
			{"insert into load values ('2026-01-02', 0) returning value::text", "0"},
			{families[0].checkSQL, families[0].want},
			{families[1].checkSQL, families[1].want},
			{"insert into articles values ('boots, " + when + "') returning 'added'", "added"},
			{bootsMissingFromIndex, "0"},
			{manual.Block(tc.T, "bm25-search"), "running shoes"},
			{"show hnsw.ef_search", "77"},
		} {
			var got string
			if err := session.QueryRow(tc.Ctx, q[0]).Scan(&got); err != nil || got != q[1] {
				tc.T.Fatalf("%s: %s returns %q (%v), want %q", when, q[0], got, err, q[1])
			}
		}
		tc.WaitCronRuns(tc.PrimaryNode(), func(node, sql string) string { return tc.MustSQL(node, sql) })
	}
}
