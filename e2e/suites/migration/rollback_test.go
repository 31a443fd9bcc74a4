// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package migration

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// startSingleServer starts the single server of docs/guides/layouts.md, and removes it after the test.
func startSingleServer(tc *harness.Cluster, p *harness.DocShell) docker.Container {
	tc.T.Helper()
	single := p.Rename("single", tc.Slot)
	tc.T.Cleanup(func() {
		if tc.T.Failed() {
			res, _ := docker.Command(context.Background(), "logs", single)
			tc.T.Log(res.Stdout + res.Stderr)
		}
		if _, err := docker.Command(context.Background(), "rm", "-fv", single); err != nil {
			tc.T.Error(err)
		}
	})
	p.Run("rollback-start", "-p 127.0.0.1:25430:5432 ", "", "pgquorum-9e0513_data", tc.Volume("pg1"))
	c := docker.Container{ID: single}
	harness.WaitLocalLogin(tc.T, c)
	return c
}

// TestRollbackToSingleServer moves one volume from a member to the official image, to a new cluster's initial primary, and
// to a pgquorum single server.
func TestRollbackToSingleServer(t *testing.T) {
	needs.Declare(t, needs.Long)
	tc := harness.StartIdleCluster(t, harness.Options{ShippedCaps: true})
	tc.RecoverFromLastStandby() // a clone and a recovery must leave nothing behind either
	tc.SwitchOverTo("pg1")      // the page is about it
	all := tc.AddNote("cluster")
	_, err := tc.SQL(tc.Ctx, "pg1", "SELECT pg_create_physical_replication_slot('mine')")
	tc.Must(err)
	_, err = tc.SQL(tc.Ctx, "pg1", "COPY (SELECT) TO PROGRAM 'mkdir /var/lib/postgresql/extra'")
	tc.Must(err)
	_, err = tc.SQL(tc.Ctx, "pg1", "CREATE TABLESPACE extra LOCATION '/var/lib/postgresql/extra'")
	tc.Must(err)
	tc.WaitOutput("pg1", "cat /var/lib/postgresql/extra/pgquorum.owner", "pg1", 0)
	p := harness.NewDocShell(t, tc.Environ())
	if got := harness.ExecIn(tc, tc.ContainerOf("pg1"), listSlots); got != "mine pgq_ pgq_" {
		t.Fatalf("the slots are %s: the test shows nothing", got)
	}
	p.Run("rollback-leave", " pg ", " pg1 ")
	c := startSingleServer(tc, p)
	if got := harness.ExecIn(tc, c, listSlots+` -c "SELECT rolname FROM pg_roles WHERE rolname !~ '^pg_' ORDER BY 1" -c "INSERT INTO notes VALUES ('single')"; ls /var/lib/postgresql`); got != "mine postgres reporter writers 18 extra pgquorum" {
		t.Errorf("what is left: %s", got)
	}
	checkNoLeftovers(tc, c)
	p.Run("rollback-undo")
	tc.AwaitRedundancy()
	tc.WaitNotesOnAllNodes(all + " single")

	if got := harness.ExecIn(tc, tc.ContainerOf("pg1"), listSlots); got != "mine pgq_ pgq_" {
		t.Fatalf("the slots are %s: the test shows nothing", got)
	}
	_, err = tc.Compose(tc.Ctx, "stop")
	tc.Must(err)
	c = harness.StartContainer(t, docker.Options{Image: tc.Image, Flags: []string{"-v", tc.Volume("pg1") + ":/var/lib/postgresql"}})
	harness.WaitLocalLogin(t, c)
	if got := harness.ExecIn(tc, c, listSlots); got != "mine" {
		t.Errorf("in a single server with our image the slots are %s", got)
	}
	checkNeverRewound(tc, c)
}

// checkNoLeftovers compares a former member's data directory with a fresh one, and searches it for pgquorum's objects.
func checkNoLeftovers(tc *harness.Cluster, c docker.Container) {
	tc.T.Helper()
	const names = `cd /var/lib/postgresql/18/docker && ls -A`
	fresh := harness.StartContainer(tc.T, docker.Options{Image: harness.OfficialImage(tc.T, "18"), Env: []string{"POSTGRES_PASSWORD=" + harness.Password}})
	harness.WaitLog(tc.T, fresh, "PostgreSQL init process complete", 1) // the server that the scripts start for themselves is gone
	harness.WaitLocalLogin(tc.T, fresh)
	known := strings.Fields(harness.ExecIn(tc, fresh, names) + " backup_label.old backup_manifest tablespace_map.old") // Postgres' own, of a copy
	for name := range strings.FieldsSeq(harness.ExecIn(tc, c, names)) {
		if !slices.Contains(known, name) {
			tc.T.Errorf("%s is left in the data directory", name)
		}
	}
	for _, look := range []string{
		// Not in tables, which keep dead rows for a while. Postgres needs the history files, and wrote backup_label.old
		// itself.
		"grep -rlI --exclude=departure.json --exclude=*.history --exclude=backup_label.old pgquorum /var/lib/postgresql || true",
		`psql -XAtqU postgres -c "SELECT name, setting FROM pg_settings WHERE name || setting || coalesce(sourcefile, '') ~ 'pgq'"`,
		`psql -XAtqU postgres -c "SELECT setconfig FROM pg_db_role_setting WHERE setconfig::text ~ 'pgq'"`,
		`psql -XAtqU postgres -c "SELECT proname, proacl FROM pg_proc p JOIN pg_init_privs i ON objoid = p.oid AND classoid = 'pg_proc'::regclass WHERE proacl::text <> initprivs::text"`,
		"pg_dumpall -U postgres | grep pgq || true",
	} {
		if got := harness.ExecIn(tc, c, look); got != "" {
			tc.T.Errorf("%s: %s", look, got)
		}
	}
}

// checkNeverRewound writes to the single server on pg1's volume, and restarts the old cluster. The others form a
// majority without it. Its writes exist nowhere else, so they must be kept.
func checkNeverRewound(tc *harness.Cluster, alone docker.Container) {
	tc.T.Helper()
	const look = `psql -XAtqU postgres -c "SELECT note FROM notes WHERE note = 'alone'"`
	harness.ExecIn(tc, alone, `psql -XAtqU postgres -c "INSERT INTO notes VALUES ('alone')"`)
	_, err := docker.Command(tc.Ctx, "stop", alone.ID)
	tc.Must(err)
	tc.Must(tc.Up(tc.Ctx))
	ctx, cancel := tc.WithTimeout(harness.HangTimeout)
	defer cancel()
	tc.Must(docker.Wait(ctx, "another node to serve", func(context.Context) error {
		if p := tc.PrimaryNode(); p == "" || p == "pg1" {
			return errors.New("the primary is " + p)
		}
		return nil
	}))
	harness.WaitLog(tc.T, tc.ContainerOf("pg1"), "Postgres has run on this volume outside the cluster", 1)
	_, err = tc.Compose(tc.Ctx, "stop")
	tc.Must(err)
	c := harness.StartContainer(tc.T, docker.Options{Image: tc.Image, Flags: []string{"-v", tc.Volume("pg1") + ":/var/lib/postgresql"}})
	harness.WaitLocalLogin(tc.T, c)
	if got := harness.ExecIn(tc, c, look); got != "alone" {
		tc.T.Errorf("what was written alone is gone: %q", got)
	}
}

const listSlots = `psql -XAtqU postgres -c "SELECT string_agg(left(slot_name, 4), ' ' ORDER BY slot_name) FROM pg_replication_slots"`
