// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade

import (
	"context"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

func start17(t *testing.T, set harness.Options, fill func(*harness.Cluster)) *harness.Cluster {
	set.Image = harness.ImageOf(t, "17")
	tc := harness.StartCluster(t, set)
	tc.Must(harness.InParallel(tc.Nodes(), func(node string) error {
		_, err := tc.Exec(tc.Ctx, node, "pgquorum kit")
		return err
	}))
	fill(tc)
	updateFrom17(tc)
	tc.MustSQL(tc.PrimaryNode(), harness.ClearAttverSQL)
	return tc
}

// TestUpgradeTablespaces kills the first attempt once it has written into the tablespace. The second is rolled back.
func TestUpgradeTablespaces(t *testing.T) {
	needs.Declare(t, needs.Long, needs.Root)
	tc := start17(t, harness.Options{Mounts: harness.TablespaceMounts(t)}, (*harness.Cluster).FillTablespace)
	check := func(major string) {
		tc.AwaitRedundancy()
		tc.CheckMajorVersion(major)
		tc.CheckTablespace()
	}
	standby := tc.OtherNode(tc.PrimaryNode())
	tc.MustExec(standby, "mkdir -p /space/PG_18_1/5")
	tc.CheckOutput(standby, 1, "pgquorum upgrade", "move /space/PG_18_1 away")
	tc.MustExec(standby, "rm -r /space/PG_18_1")

	primary, ended := awaitPgUpgrade(tc)
	tc.WaitOutput(primary, "ls -d /space/PG_18_*/*", "", 0)
	tc.Must(tc.ContainerOf(primary).KillInit(tc.Ctx))
	check("17")
	if <-ended == nil {
		t.Error("the upgrade reported success")
	}
	tc.AwaitTablespaceCopies()

	tc.RunUpgrade("")
	check("18")
	tc.StopAndVerify()
	tc.MustSQL(tc.PrimaryNode(), "DELETE FROM big WHERE i < 1000; CHECKPOINT")
	tc.RunUpgrade("--undo --may-lose-commits")
	check("17")
	tc.SwitchOverTo(tc.OtherNode(tc.PrimaryNode())) // to a clone, whose location differs
	tc.AwaitRedundancy()
	tc.RunUpgrade("")
	check("18")
	tc.RunUpgrade("--finish")
	tc.AwaitTablespaceCopies()
	check("18")
}

// TestUpgradeLogicalSlots upgrades under a writer whose rows a subscriber gets. Consumers that are behind stop the upgrade.
func TestUpgradeLogicalSlots(t *testing.T) {
	needs.Declare(t, needs.Long)
	tc := start17(t, harness.Options{Args: []string{"-c", "wal_level=logical", "-c", "wal_sender_timeout=1h"}}, func(tc *harness.Cluster) {
		tc.MustSQL(tc.PrimaryNode(), "CREATE PUBLICATION rows FOR TABLE ledger")
	})
	password, err := tc.Password()
	tc.Must(err)
	source := "host=pg1,pg2,pg3 user=postgres target_session_attrs=read-write password=" + password
	subscriber := harness.StartServer(t, docker.Options{Flags: []string{"--network", tc.Project() + "_default"}})
	harness.ExecIn(tc, subscriber, `pg_dump -s -t ledger '`+source+`' | grep -v pg_attver | psql -qU postgres -f - -c "SET client_min_messages = warning" -c "CREATE SUBSCRIPTION sub CONNECTION '`+source+`' PUBLICATION rows WITH (failover)"`)
	inSecond := func(statement string) string {
		return tc.ExecOnPrimary(`psql -U postgres -At second -c "` + statement + `"`)
	}
	const poll = "SELECT data FROM pg_logical_slot_get_changes('polled', NULL, NULL)"
	inSecond("SELECT pg_create_logical_replication_slot('polled', 'test_decoding', false, true)")
	inSecond("SELECT pg_logical_emit_message(false, 'before', '', true)")
	epoch := tc.AwaitRedundancy().Epoch
	tc.CheckOutput("pg1", 1, "pgquorum upgrade", "slot polled has not confirmed all changes")
	if inSecond(poll); tc.AwaitRedundancy().Epoch != epoch {
		t.Error("an inactive slot has cost an outage")
	}

	t.Log("the subscriber is connected, but cannot apply")
	blocker, err := harness.Connect(tc.Ctx, subscriber)
	tc.Must(err)
	tc.WaitOutput(tc.PrimaryNode(), `pgquorum psql -c "SELECT FROM pg_replication_slots WHERE slot_type = 'logical'"`, "(2 rows)", 0)
	_, err = blocker.Exec(tc.Ctx, "BEGIN; LOCK ledger")
	tc.Must(err)
	tc.CheckOutput("pg1", 1, "pgquorum upgrade", "slot sub has not confirmed all changes")
	if tc.AwaitRedundancy().Epoch == epoch {
		t.Error("the upgrade was refused before the shutdown")
	}
	tc.Must(blocker.Close(tc.Ctx))
	tc.WaitOutput(tc.PrimaryNode(), `pgquorum psql -c "SELECT FROM pg_stat_replication WHERE application_name = 'sub' AND state = 'streaming'"`, "(1 row)", 0)

	inSecond(poll)
	tc.RunUpgrade("")
	tc.AwaitRedundancy()
	tc.CheckMajorVersion("18")
	inSecond("CREATE TABLE later AS SELECT 7 n")
	tc.Must(harness.ContainsAll(inSecond(poll), []string{"n[integer]:7"}))
	const list = "SELECT string_agg(concat_ws(' ', slot_name, database, plugin, two_phase, failover), ', ' ORDER BY slot_name) FROM pg_replication_slots WHERE slot_type = 'logical'"
	if got := inSecond(list); got != "polled second test_decoding t t, sub postgres pgoutput f t" {
		t.Errorf("the slots are %s", got)
	}
	for _, node := range tc.Standbys(tc.PrimaryNode()) {
		tc.Eventually(node+" to have copies of both slots", func(context.Context) error {
			inSecond(poll) // a copy begins when the consumer has confirmed newer changes
			got := tc.MustSQL(node, "SELECT count(*)::text FROM pg_replication_slots WHERE synced AND NOT temporary")
			return harness.ErrorIf(got != "2", "it has "+got)
		})
	}
	tc.RunFault(harness.KillPrimary)
	tc.StopAndVerify()
	const digest = "SELECT count(*) || ' ' || sum(hashtext(l::text)) FROM ledger l"
	want := tc.MustSQL(tc.PrimaryNode(), digest)
	tc.Eventually("the subscriber to have every row", func(context.Context) error {
		got := harness.Query(t, subscriber, digest)
		return harness.ErrorIf(got != want, got+" instead of "+want)
	})
}
