// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
)

// TestPages follows the pg_basebackup restore of docs/guides/backup.md and the rollback of migrate.md on one cluster.
func TestPages(t *testing.T) {
	tc := startIdleCluster(t, clusterOptions{project: "pgq-pages", port: 25391, shippedCaps: true})
	tc.runSteps([]step{
		{"backup", restoreBaseBackupByHand},
		{"two volumes are lost", recoverFromLastStandby},
		{"rollback", rollBackToSingleServer},
	})
}

// startSingleServer starts the single server of docs/guides/migrate.md, and removes it after the test.
func (tc *testCluster) startSingleServer(p *docShell) docker.Container {
	tc.t.Helper()
	tc.t.Cleanup(func() {
		if tc.t.Failed() {
			res, _ := docker.Command(context.Background(), "logs", "single")
			tc.t.Log(res.Stdout + res.Stderr)
		}
		if _, err := docker.Command(context.Background(), "rm", "-fv", "single"); err != nil {
			tc.t.Error(err)
		}
	})
	p.run("rollback-start")
	c := docker.Container{ID: "single"}
	waitLocalLogin(tc.t, c)
	return c
}

// rollBackToSingleServer moves one volume from a member to the official image, to a new cluster's initial primary, and
// to a pgquorum single server.
func rollBackToSingleServer(tc *testCluster) {
	tc.switchOverTo("pg1") // the page is about it
	all := tc.addNote("cluster")
	_, err := tc.sql(tc.ctx, "pg1", "SELECT pg_create_physical_replication_slot('mine')")
	tc.must(err)
	_, err = tc.sql(tc.ctx, "pg1", "COPY (SELECT) TO PROGRAM 'mkdir /var/lib/postgresql/extra'")
	tc.must(err)
	_, err = tc.sql(tc.ctx, "pg1", "CREATE TABLESPACE extra LOCATION '/var/lib/postgresql/extra'")
	tc.must(err)
	tc.waitOutput("pg1", "cat /var/lib/postgresql/extra/pgquorum.owner", "pg1", 0)
	p := newDocShell(tc.t, tc.Environ())
	p.run("rollback-stop")
	c := tc.startSingleServer(p)
	if got := execIn(tc, c, listSlots); got != "mine pgq_ pgq_" {
		tc.t.Fatalf("the slots are %s: the test shows nothing", got)
	}
	p.run("rollback-clean")
	if got := execIn(tc, c, listSlots+` -c "SELECT rolname FROM pg_roles WHERE rolname !~ '^pg_' ORDER BY 1" -c "INSERT INTO notes VALUES ('single')"; ls /var/lib/postgresql`); got != "mine postgres reporter writers 18 extra" {
		tc.t.Errorf("what is left: %s", got)
	}
	tc.checkNoLeftovers(c)
	p.run("rollback-remove")
	p.run("rollback-undo")
	tc.waitRedundant(90 * time.Second)
	tc.waitNotesOnAllNodes(all + " single")

	if got := execIn(tc, tc.container("pg1"), listSlots); got != "mine pgq_ pgq_" {
		tc.t.Fatalf("the slots are %s: the test shows nothing", got)
	}
	_, err = tc.Compose(tc.ctx, "stop")
	tc.must(err)
	c = startContainer(tc.t, docker.Options{Image: tc.image, Flags: []string{"-v", tc.Volume("pg1") + ":/var/lib/postgresql"}})
	waitLocalLogin(tc.t, c)
	if got := execIn(tc, c, listSlots); got != "mine" {
		tc.t.Errorf("in a single server with our image the slots are %s", got)
	}
	tc.checkNeverRewound(c)
}

// checkNoLeftovers compares a former member's data directory with a fresh one, and searches it for pgquorum's objects.
func (tc *testCluster) checkNoLeftovers(c docker.Container) {
	tc.t.Helper()
	const names = `cd /var/lib/postgresql/18/docker && ls -A`
	fresh := startContainer(tc.t, docker.Options{Image: officialImage(tc.t, "18"), Env: []string{"POSTGRES_PASSWORD=" + password}})
	waitLog(tc.t, fresh, "PostgreSQL init process complete", 1) // the server that the scripts start for themselves is gone
	waitLocalLogin(tc.t, fresh)
	known := strings.Fields(execIn(tc, fresh, names) + " backup_label.old backup_manifest tablespace_map.old") // Postgres' own, of a copy
	for _, name := range strings.Fields(execIn(tc, c, names)) {
		if !slices.Contains(known, name) {
			tc.t.Errorf("%s is left in the data directory", name)
		}
	}
	for _, look := range []string{
		// Not in tables, which keep dead rows for a while. Postgres needs the history files, and wrote backup_label.old
		// itself.
		"grep -rlI --exclude=*.history --exclude=backup_label.old pgquorum /var/lib/postgresql || true",
		`psql -XAtqU postgres -c "SELECT name, setting FROM pg_settings WHERE name || setting || coalesce(sourcefile, '') ~ 'pgq'"`,
		`psql -XAtqU postgres -c "SELECT setconfig FROM pg_db_role_setting WHERE setconfig::text ~ 'pgq'"`,
		`psql -XAtqU postgres -c "SELECT proname, proacl FROM pg_proc p JOIN pg_init_privs i ON objoid = p.oid AND classoid = 'pg_proc'::regclass WHERE proacl::text <> initprivs::text"`,
		"pg_dumpall -U postgres | grep pgq || true",
	} {
		if got := execIn(tc, c, look); got != "" {
			tc.t.Errorf("%s: %s", look, got)
		}
	}
}

// checkNeverRewound writes to the single server on pg1's volume, and restarts the old cluster. The others form a
// majority without it. Its writes exist nowhere else, so they must be kept.
func (tc *testCluster) checkNeverRewound(alone docker.Container) {
	tc.t.Helper()
	const look = `psql -XAtqU postgres -c "SELECT note FROM notes WHERE note = 'alone'"`
	execIn(tc, alone, `psql -XAtqU postgres -c "INSERT INTO notes VALUES ('alone')"`)
	_, err := docker.Command(tc.ctx, "stop", alone.ID)
	tc.must(err)
	tc.must(tc.Up(tc.ctx))
	ctx, cancel := tc.withTimeout(90 * time.Second)
	defer cancel()
	tc.must(docker.Wait(ctx, "another node to serve", func(context.Context) error {
		if p := tc.primary(); p == "" || p == "pg1" {
			return errors.New("the primary is " + p)
		}
		return nil
	}))
	waitLog(tc.t, tc.container("pg1"), "Postgres has run on this volume outside the cluster", 1)
	_, err = tc.Compose(tc.ctx, "stop")
	tc.must(err)
	c := startContainer(tc.t, docker.Options{Image: tc.image, Flags: []string{"-v", tc.Volume("pg1") + ":/var/lib/postgresql"}})
	waitLocalLogin(tc.t, c)
	if got := execIn(tc, c, look); got != "alone" {
		tc.t.Errorf("what was written alone is gone: %q", got)
	}
}

const listSlots = `psql -XAtqU postgres -c "SELECT string_agg(left(slot_name, 4), ' ' ORDER BY slot_name) FROM pg_replication_slots"`
