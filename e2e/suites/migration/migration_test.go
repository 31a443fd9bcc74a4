// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package migration

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// origin is a kind of server that docs/guides/layouts.md migrates from.
type origin struct {
	name     string
	stop     string // id of the block that stops it
	program  string // in e2e/origins
	packages string // with which it is made
	major    string
	data     string // where its volume is
	user     string // that runs it; empty: root at first
	standby  bool   // it has one, with a slot
	slot     string // a part of the name of the slot that it leaves
	remove   string // id of the block that removes the last traces
}

var origins = []origin{
	{
		name: "patroni", stop: "migrate-stop-cluster", program: "patroni", packages: "patroni etcd-server python3-etcd", major: "18",
		data: "/home/postgres/pgdata", standby: true, slot: "shop_db_2", remove: "migrate-clean-patroni",
	},
	{
		name: "autofailover", stop: "migrate-stop-cluster", program: "autofailover", packages: "pg-auto-failover-cli postgresql-18-auto-failover", major: "18",
		data: "/var/lib/postgres", standby: true, slot: "pgautofailover_standby_", remove: "migrate-clean-autofailover",
	},
	{
		name: "bitnami", stop: "migrate-stop-bitnami", program: "bitnami", packages: "repmgr postgresql-15-repmgr", major: "15",
		data: "/bitnami/postgresql", user: "1001", slot: "repmgr_slot_", remove: "migrate-clean-repmgr",
	},
}

// TestMovingIn migrates from each origin as docs/guides/layouts.md describes, then rolls back to the official image.
func TestMovingIn(t *testing.T) {
	needs.Declare(t, needs.Nightly)
	for _, o := range origins {
		t.Run(o.name, o.migrate)
	}
}

// image builds an image with the origin's real Debian packages.
func (o origin) image(t *testing.T) string {
	t.Helper()
	base := harness.OfficialImage(t, o.major)
	name := "pgquorum-origin:" + o.name
	args := []string{"build", "-q", "-t", name, "--build-arg", "BASE=" + base, "--build-arg", "PACKAGES=" + o.packages}
	if o.user != "" {
		args = append(args, "--build-arg", "PREPARE="+o.program)
	}
	if _, err := docker.Command(harness.Deadline(t, 10*time.Minute), append(args, "e2e/origins")...); err != nil {
		t.Fatal(err)
	}
	return name
}

const oldVolume = "shop_db" // as on the page

// startOldCluster starts and populates the source cluster, with the names used on the page.
func (o origin) startOldCluster(t *testing.T, password string) {
	t.Helper()
	image, net := o.image(t), harness.NewNetwork(t)
	server := func(name string, flags ...string) docker.Container {
		opt := docker.Options{Name: name, Image: image, Env: []string{"POSTGRES_PASSWORD=" + password}, Flags: append(flags, "--network", net, "--hostname", name, "--user", o.user)}
		opt.Args = []string{o.program}
		return harness.StartContainer(t, opt)
	}
	primary := server("shop-db-1", "-v", oldVolume+":"+o.data)
	o.waitQueryResult(t, primary, "select pg_is_in_recovery()", "f")
	if o.standby {
		server("shop-db-2")
		o.waitQueryResult(t, primary, "select count(*) from pg_stat_replication where sync_state in ('sync', 'quorum')", "1")
	}
	o.waitQueryResult(t, primary, `set password_encryption = 'md5'; set client_min_messages = error; create role app login password 'old form';
		create table customers as select generate_series(1, 1000); grant select on customers to app; select count(*) from customers`, "1000")
	if o.program == "autofailover" { // it makes rules for its own nodes only
		o.waitQueryResult(t, primary, "copy (select 'host all all all md5') to program 'cat >>pg_hba.conf'; select pg_reload_conf()", "t")
	}
}

func (o origin) waitQueryResult(t *testing.T, c docker.Container, sql, want string) {
	t.Helper()
	if err := docker.Wait(harness.Deadline(t, harness.HangTimeout), sql, func(ctx context.Context) error {
		res, err := c.Exec(ctx, "psql", "-XAtqU", "postgres", "-h", "/var/run/postgresql", "-c", sql)
		if err == nil && strings.TrimSpace(res.Stdout) != want {
			err = errors.New(res.Stdout + res.Stderr)
		}
		return err
	}); err != nil {
		t.Fatal(err)
	}
}

func (o origin) migrate(t *testing.T) {
	if _, err := docker.Command(harness.Deadline(t, 10*time.Second), "volume", "create", "--label", harness.OwnLabel, oldVolume); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if _, err := docker.Command(context.Background(), "volume", "rm", "-f", oldVolume); err != nil {
			t.Errorf("clean up: %v", err)
		}
	})
	here := t.TempDir()
	override := filepath.Join(here, "docker-compose.override.yml")
	if err := os.WriteFile(override, []byte("services: {pg1: {environment: {}}}\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	tc := harness.NewClusterFromCopy(t, t.TempDir(), override)
	tc.Image = harness.ImageOf(t, o.major)
	tc.Stack = tc.WithImage(tc.Image)
	password, err := tc.Password()
	tc.Must(err)
	o.startOldCluster(t, password)

	shell := harness.NewDocShell(t, tc.Environ())
	shell.Dir = here
	shell.Run(o.stop)
	found := harness.RunContainer(t, []string{"-v", oldVolume + ":/v:ro", "--entrypoint", "find"}, "/v", "-path", "*/pg_replslot/*", "-name", "state")
	if !strings.Contains(found.Stdout, o.slot) {
		t.Fatalf("the old cluster leaves no slot %s, the test shows nothing: %+v", o.slot, found)
	}
	shell.Run("migrate-adopt")
	shell.Run("migrate-wait")
	tc.AwaitRedundancy()
	tc.SwitchOverTo("pg1")
	if o.remove != "" {
		shell.Run(o.remove)
		// Until a node has compared its image with the data again, no switchover goes there.
		tc.WaitOutput("pg1", "pgquorum status --json | grep -c 'is not in this image'", "0", 1)
	}
	checkMigrated(tc, o)
	tc.SwitchOverTo("pg2") // with the settings of the old primary
	checkMigrated(tc, o)
	tc.SwitchOverTo("pg1")
	_, err = tc.Compose(tc.Ctx, "stop")
	tc.Must(err)

	plain := harness.StartContainer(t, docker.Options{Image: harness.OfficialImage(t, o.major), Flags: []string{"-v", oldVolume + ":/var/lib/postgresql", "-e", "PGDATA=/var/lib/postgresql/" + o.major + "/docker"}})
	o.waitQueryResult(t, plain, "set statement_timeout = '5s'; insert into customers values (0); select count(*) from customers", "1001")
}

// checkMigrated checks that the cluster has the old data, and none of the old HA tool's slots, roles or databases.
func checkMigrated(tc *harness.Cluster, o origin) {
	tc.T.Helper()
	p := tc.PrimaryNode()
	notArchive := " WHERE slot_name <> '" + cluster.SlotTarget{Command: true}.Slot() + "'" // with the old archive_command, we have one more
	for sql, want := range map[string]string{
		"SELECT string_agg(left(slot_name, 4), ' ') FROM pg_replication_slots" + notArchive:      "pgq_ pgq_",
		"SELECT string_agg(rolname, ' ' ORDER BY rolname) FROM pg_roles WHERE rolname !~ '^pg_'": "app pgquorum pgquorum_local postgres",
		"SELECT string_agg(datname, ' ' ORDER BY datname) FROM pg_database":                      "postgres template0 template1",
	} {
		if got, err := tc.SQL(tc.Ctx, p, sql); err != nil || got != want {
			tc.T.Errorf("%s: %s, %v; want %s", sql, got, err, want)
		}
	}
	for _, n := range tc.Nodes() {
		dsn, err := tc.NodeDSN(n)
		tc.Must(err)
		cfg, err := pgx.ParseConfig(dsn)
		tc.Must(err)
		cfg.User, cfg.Password = "app", "old form"
		ctx, cancel := tc.WithTimeout(harness.HangTimeout)
		tc.Must(docker.Wait(ctx, "a login at "+n+" with the old password", func(ctx context.Context) error {
			c, err := pgx.ConnectConfig(ctx, cfg)
			if err != nil {
				return err
			}
			defer c.Close(ctx)
			var rows int
			if err := c.QueryRow(ctx, "SELECT count(*) FROM customers").Scan(&rows); err != nil {
				return err
			}
			return harness.ErrorIf(rows != 1000, fmt.Sprintf("there are %d rows", rows))
		}))
		cancel()
	}
	if o.program == "patroni" && p == "pg1" { // its archive_command is for a program that is not here
		checkFailingArchiverReported(tc, p)
	}
	ctx, cancel := tc.WithTimeout(harness.HangTimeout) // Postgres tries again once a minute
	defer cancel()
	tc.Must(docker.Wait(ctx, "no trouble", func(ctx context.Context) error {
		st, err := tc.AnyStatus(ctx)
		for _, m := range st.Members {
			err = errors.Join(err, harness.ErrorIf(m.Trouble != "", m.Name+": "+m.Trouble))
		}
		return err
	}))
}

// checkFailingArchiverReported: a failing archive_command is reported before WAL fills the disk.
func checkFailingArchiverReported(tc *harness.Cluster, p string) {
	tc.T.Helper()
	for range 5 {
		_, err := tc.SQL(tc.Ctx, p, "SELECT pg_logical_emit_message(false, '', ''), pg_switch_wal()")
		tc.Must(err)
	}
	tc.WaitOutput(p, "pgquorum status", "MB of WAL are waiting to be archived", 0)
	_, err := tc.SQL(tc.Ctx, p, "ALTER SYSTEM SET archive_command = '/bin/true'")
	tc.Must(err)
	_, err = tc.SQL(tc.Ctx, p, "SELECT pg_reload_conf()")
	tc.Must(err)
}
