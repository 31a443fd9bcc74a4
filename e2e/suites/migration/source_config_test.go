// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package migration

import (
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/manual"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestSourceConfiguration moves in from a server whose settings are arguments, and whose rules are outside its data directory.
func TestSourceConfiguration(t *testing.T) {
	needs.Declare(t, needs.Nightly)
	const login = "PGPASSWORD=x psql -Xw -h $HOSTNAME -U intern postgres -c '' 2>&1"
	c := newStandbyCluster(t)
	old := c.startSource("old", docker.Options{Image: harness.OfficialImage(t, "18"), Args: []string{"bash", "-c",
		`printf 'local all all trust\ninclude_if_exists more\nhost replication,all all all scram-sha-256\n' >/tmp/rules
		exec docker-entrypoint.sh postgres -c hba_file=/tmp/rules -c timezone=Europe/Berlin -c statement_timeout=1h -c wal_level=logical`}})
	c.waitSQL(old, "show listen_addresses", "*")
	c.waitSQL(old, "select slot_name from pg_create_logical_replication_slot('search', 'pgoutput')", "search")
	c.waitSQL(old, "create role intern login password 'x'; create unlogged table carts (); "+manual.Block(t, "follow-role")+"; select 1", "1")
	c.follow("postgresql://mover:change-me@old")
	c.waitFollowers("pg1", 3, "admits nobody over the network")
	c.CheckOutput("pg1", 2, login, "no pg_hba.conf entry")

	c.waitSQL(old, "grant pg_read_server_files to mover; select 1", "1")
	c.waitFollowers("pg1", 3, "streaming old:5432: .")
	c.WaitOutput("pg1", login, "", 0)
	c.waitSQL(old, "alter system set work_mem = '77MB'", "")
	c.waitSQL(old, "copy (select 'host all intern all reject') to '/tmp/more'; select pg_reload_conf()", "t")
	for _, n := range c.Nodes() {
		c.waitSQL(c.ContainerOf(n), "show work_mem", "77MB")
	}
	c.CheckOutput("pg2", 0, "pgquorum promote --check", "not copied: search")
	c.CheckOutput("pg2", 0, "pgquorum promote --check", "carts")
	t.Log(harness.ExecIn(c.Cluster, c.ContainerOf("pg2"), "pgquorum promote --check"))

	c.waitSQL(old, "update pg_database set datcollversion = null where datname = 'postgres' returning 1", "1")
	c.waitSQL(c.ContainerOf("pg3"), "select datcollversion is null from pg_database where datname = 'postgres'", "t")
	c.KillNodes("pg3")
	c.Must(c.Up(c.Ctx, "pg3"))
	c.WaitOutput("pg3", "pgquorum health --ready", "indexes may give wrong answers", 1)
	c.CheckOutput("pg3", 2, "PGPASSWORD=change-me psql -Xw -h $HOSTNAME -U mover postgres -c '' 2>&1", "pg_hba.conf rejects")
	c.waitSQL(old, "update pg_database set datcollversion = pg_database_collation_actual_version(oid) where datname = 'postgres' returning 1", "1")

	_, err := old.Stop(c.Ctx, time.Minute)
	c.Must(err)
	c.CheckOutput("pg2", 0, "pgquorum promote", "not copied: search")
	c.checkPromoted()
	for _, n := range c.Nodes() {
		c.CheckOutput(n, 2, login, "pg_hba.conf rejects")
		c.waitSQL(c.ContainerOf(n), "select string_agg(current_setting(n), ' ') from unnest('{timezone,statement_timeout,wal_level,work_mem}'::text[]) n", "Europe/Berlin 1h logical 77MB")
	}
}
