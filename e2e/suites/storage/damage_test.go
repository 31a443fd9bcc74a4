// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package storage

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

func scrubOf(ctx context.Context, tc *harness.Cluster, node string) status.Scrub {
	_, _ = tc.Status(ctx, node) // finds a node that has restarted
	d, _ := tc.Doc(ctx, node)
	for _, m := range d.Members {
		if m.Name == node && m.Scrub != nil {
			return *m.Scrub
		}
	}
	return status.Scrub{}
}

// awaitRepair waits until a node has new data that is verified, and reads the table there, also through its index.
func awaitRepair(tc *harness.Cluster, node, table string) {
	tc.T.Helper()
	tc.Eventually(node+" is repaired", func(ctx context.Context) error {
		s := scrubOf(ctx, tc, node)
		return harness.ErrorIf(s.Repaired == "" || s.Running || len(s.Damage) > 0, fmt.Sprintf("%+v", s))
	})
	tc.AwaitRedundancy()
	for _, plan := range []string{"on", "off"} {
		tc.CheckOutput(node, 0, "PGOPTIONS='-c enable_seqscan="+plan+"' psql -U postgres -c 'select count(*) from "+table+" where i > 0'", "20000")
	}
	tc.CheckOutput(node, 0, `ls "$PGDATA".old-*/global`, "pg_control")
}

// TestDamageMatrix: each kind of damage is found and repaired under load (PROTOCOL 24).
func TestDamageMatrix(t *testing.T) {
	needs.Declare(t, needs.Long, needs.Matrix)
	harms := map[string]harness.Harm{"byte": harness.ChangedByte, "garbage": harness.GarbagePage, "sector": harness.ZeroedSector}
	for _, major := range harness.Sample(1, harness.MajorVersions("15 18")) {
		for _, name := range harness.Sample(1, slices.Sorted(maps.Keys(harms))) {
			t.Run(major+"-"+name, func(t *testing.T) {
				tc := harness.StartCluster(t, harness.Options{Image: harness.ImageOf(t, major), BusyWriters: true, Env: map[string]string{"PGQUORUM_SCRUB_RATE": "0"}})
				tc.CreateColdTable("photos", tc.Nodes()...)
				repaired := map[string]bool{}
				for i, relation := range []string{"photos", "photos", "photos_pkey", "photos_pkey"} {
					node := tc.PrimaryNode()
					if standbys := tc.Standbys(node); i%2 == 1 {
						node = standbys[max(0, slices.IndexFunc(standbys, func(n string) bool { return !repaired[n] }))]
					}
					if repaired[node] { // or the damage would have recurred
						tc.ExecOnPrimary("pgquorum reinit " + node + " && pgquorum verify " + node)
					}
					tc.Damage(node, relation, harms[name])
					tc.CheckOutput(tc.OtherNode(node), 1, "pgquorum verify "+node, `block 3 of "public.`+relation+`"`)
					awaitRepair(tc, node, "photos")
					repaired[node] = true
				}
				tc.WaitSettled("all have all rows")
				tc.StopAndVerify()
			})
		}
	}
}

// TestSignsOfDamage: nobody asks for a scrub.
func TestSignsOfDamage(t *testing.T) {
	needs.Declare(t, needs.Long)
	tc := harness.StartCluster(t, harness.Options{})
	tc.CreateColdTable("photos", tc.Nodes()...)
	p := tc.PrimaryNode()
	a, b := tc.Standbys(p)[0], tc.Standbys(p)[1]
	failQuery := func(node string, harm harness.Harm, logged string) {
		tc.ExecOnPrimary("pgquorum restart " + node + " && pgquorum verify") // no buffer has the page, and no scrub is running
		tc.Damage(node, "photos", harm)
		tc.CheckOutput(node, 1, "PGOPTIONS='-c log_min_messages="+logged+"' psql -U postgres -c 'copy photos to stdout' >/dev/null", "invalid page")
	}
	failQuery(a, harness.ZeroedSector, "warning") // only the log shows it
	awaitRepair(tc, a, "photos")
	failQuery(b, harness.ChangedByte, "panic") // only the counter does
	awaitRepair(tc, b, "photos")

	failQuery(a, harness.GarbagePage, "warning")
	tc.WaitOutput(p, "pgquorum status || true", "It was repaired less than a week ago", 0)
	tc.CheckOutput(p, 0, "pgquorum status || true", "redundant no")
	tc.CheckOutput(p, 1, "pgquorum switchover "+a, "its data is damaged")
	t.Log(tc.ExecOnPrimary("pgquorum verify 2>&1; pgquorum status || true"))
	tc.ExecOnPrimary("pgquorum reinit " + a + " && pgquorum verify")

	tc.Damage(p, "photos", harness.GarbagePage) // whichever is cloned
	tc.Damage(b, "photos", harness.GarbagePage)
	tc.ExecOnPrimary("pgquorum reinit " + a)
	tc.WaitOutput(p, "pgquorum status --json | grep -c '\"remedy\": \"No node has a clean copy'", "3", 0)
	tc.CheckOutput(p, 1, "pgquorum reinit "+a, "may have the last good copy")
	tc.ExecOnPrimary("PGOPTIONS='-c zero_damaged_pages=on' psql -U postgres -c 'vacuum full photos'")
	tc.AwaitRedundancy()
	tc.StopAndVerify()
}

// TestRepairByReindex: the primary stays, and the statement in the status ends the damage (PROTOCOL 24.5.a).
func TestRepairByReindex(t *testing.T) {
	needs.Declare(t, needs.Long)
	tc := harness.StartCluster(t, harness.Options{Env: map[string]string{"PGQUORUM_REJOIN": "manual"}})
	p := tc.PrimaryNode()
	tc.MustSQL(p, "create unlogged table carts as select 'kept'")
	tc.CreateColdTable("photos", p)
	tc.Damage(p, "photos_pkey", harness.GarbagePage)
	tc.CheckOutput(p, 1, "pgquorum verify", "DAMAGED")
	tc.WaitOutput(p, "pgquorum status --json || true", "PGQUORUM_REJOIN is manual", 0)
	tc.CheckOutput(p, 0, "pgquorum status --json | grep -o 'REINDEX INDEX [^`]*' | sort -u | psql -U postgres", "REINDEX")
	tc.AwaitRedundancy()
	tc.CheckOutput(p, 0, "pgquorum verify && psql -U postgres -c 'table carts'", "kept")
	tc.StopAndVerify()
}

// TestDamageInBackup: both standbys are damaged, so the backup that counts is the primary's.
func TestDamageInBackup(t *testing.T) {
	needs.Declare(t, needs.Long)
	tc := harness.StartCluster(t, harness.Options{Env: harness.StartS3(t, t.TempDir()).Env()})
	tc.CreateColdTable("photos", tc.Nodes()...)
	tc.ExecOnPrimary("pgquorum backup --wait && pgquorum verify && pgquorum pause")
	p := tc.PrimaryNode()
	tc.Damage(tc.Standbys(p)[0], "photos", harness.ZeroedSector)
	tc.Damage(tc.Standbys(p)[1], "photos_pkey", harness.ChangedByte)
	tc.CheckOutput(p, 0, "pgquorum backup --wait", ", by "+p)
	tc.CheckOutput(p, 0, "pgquorum backups", "DAMAGED base backup")
	t.Log(tc.ExecOnPrimary("pgquorum backups; pgquorum resume"))
	for _, node := range tc.Standbys(p) {
		awaitRepair(tc, node, "photos")
	}
	tc.StopAndVerify()
}

// TestRepairWithoutSpace: the standby goes on with its old data, and is repaired when the clone fits.
func TestRepairWithoutSpace(t *testing.T) {
	needs.Declare(t, needs.Long)
	tc := harness.StartCluster(t, harness.Options{Disk: 900})
	p := tc.PrimaryNode()
	node := tc.OtherNode(p)
	tc.CreateColdTable("photos", node)
	tc.ExecAsPostgres(node, "cd /var/lib/postgresql && fallocate -l $(($(df -m --output=avail . | tail -1) - 130))M filler")
	tc.Damage(node, "photos", harness.GarbagePage)
	tc.CheckOutput(p, 1, "pgquorum verify", "DAMAGED")
	tc.WaitOutput(p, "pgquorum status || true", "Its repair has failed (no space", 0)
	tc.WaitOutput(node, "psql -U postgres -c 'select status from pg_stat_wal_receiver'", "streaming", 0)
	tc.ExecAsPostgres(node, "rm /var/lib/postgresql/filler")
	awaitRepair(tc, node, "photos")
	tc.WaitOutput(p, "pgquorum status", "[data_repaired]", 0)
	tc.StopAndVerify()
}

// TestScrubWithoutChecksums also has the damage in a tablespace, an invalid file of no relation, and a restart in the scrub.
func TestScrubWithoutChecksums(t *testing.T) {
	needs.Declare(t, needs.Long)
	tc := harness.StartCluster(t, harness.Options{Env: map[string]string{"POSTGRES_INITDB_ARGS": "--no-data-checksums", "PGQUORUM_SCRUB_RATE": "2MB"}})
	p := tc.PrimaryNode()
	node := tc.OtherNode(p)
	tc.ExecAsPostgres(p, "mkdir /var/lib/postgresql/more")
	tc.MustSQL(p, "create tablespace more location '/var/lib/postgresql/more'")
	tc.CreateColdTable("photos")
	tc.MustSQL(p, "alter table photos set tablespace more")
	tc.CreateColdTable("later", node)
	tc.ExecAsPostgres(p, "f=$PGDATA/base/5/999999; "+string(harness.GarbagePage))
	tc.CheckOutput(p, 0, "pgquorum doctor || true", "data checksums are off")
	tc.CheckOutput(p, 0, "pgquorum verify", p+": no damage in the page headers")

	tc.Damage(node, "photos", harness.ZeroedSector)
	tc.CheckOutput(p, 1, "pgquorum verify --timeout 3s "+node, "the nodes continue")
	if strings.Contains(tc.StopNode(node), "a page is damaged") {
		t.Fatal("the scrub was not interrupted")
	}
	tc.Must(tc.ContainerOf(node).Restart(tc.Ctx))
	awaitRepair(tc, node, "photos")
	tc.CheckLogged(node, "public.photos")
	tc.StopAndVerify()
}

// TestDamagedRaftLog covers PROTOCOL 24.8, on a former primary.
func TestDamagedRaftLog(t *testing.T) {
	needs.Declare(t, needs.Long)
	tc := harness.StartCluster(t, harness.Options{})
	sick := tc.PrimaryNode()
	const state = "/var/lib/postgresql/pgquorum"
	tc.ExecAsPostgres(sick, "yes | dd of=$(ls "+state+"/raft/wal/*.wal | head -1) bs=256 seek=2 count=1 iflag=fullblock conv=notrunc")
	next := tc.KillAndAwaitFailover(sick)
	tc.KillNodes(next)
	tc.Must(tc.ContainerOf(sick).Restart(tc.Ctx))
	tc.WaitOutput(sick, "pgquorum status || true", "once the others have a primary", 0)
	tc.CheckOutput(sick, 2, "ls "+state+"/raft.damaged-*", "No such file")
	tc.Must(tc.ContainerOf(next).Restart(tc.Ctx))
	harness.WaitLog(t, tc.ContainerOf(sick), "the damaged raft state is set aside", 1)
	tc.AwaitRedundancy()
	tc.WaitSettled("it has joined")
	tc.CheckOutput(sick, 0, "ls "+state+"/raft.damaged-*", "wal")
	tc.StopAndVerify()
}
