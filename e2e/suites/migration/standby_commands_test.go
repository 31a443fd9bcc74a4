// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package migration

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/manual"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// startSingleSite starts a cluster of one node, a1, that may be followed.
func (c *standbyCluster) startSingleSite() docker.Container {
	site := c.startSource("a1", docker.Options{Flags: harness.MemberFlags("a1", "a1")[2:]})
	c.waitSQL(site, "show listen_addresses", "*")
	c.waitSQL(site, manual.Block(c.T, "follow-role")+";"+manual.Block(c.T, "follow-rewind")+"; create role intern login password 'x'; select 1", "1")
	harness.ExecIn(c.Cluster, site, "pgquorum hba add '"+followRule+"' 2>&1")
	return site
}

// show runs a command that must succeed, and logs its output.
func (c *standbyCluster) show(node, line string) {
	c.T.Helper()
	out, err := c.Exec(c.Ctx, node, line+" 2>&1")
	c.Must(err)
	c.T.Logf("$ %s\n%s", line, out)
}

// TestStandbyClusterCommands: a standby cluster's changes reach absent and new nodes, and outlast the source's and a promotion.
// Then it is demoted after a drill, and its gateway goes on.
func TestStandbyClusterCommands(t *testing.T) {
	needs.Declare(t, needs.Nightly)
	c := newStandbyCluster(t)
	site := c.startSingleSite()
	c.write(site)
	c.follow("postgresql://mover:change-me@a1")
	c.waitFollowers("pg1", 3, "streaming a1:5432: .")
	c.show("pg1", "pgquorum status | cat")
	everywhere := func(want string) {
		t.Helper()
		for _, n := range c.Nodes() {
			c.waitSQL(c.ContainerOf(n), "select concat_ws(' ', current_setting('work_mem'), current_setting('shared_buffers'), current_setting('jit'))", want)
			c.CheckOutput(n, 2, "PGPASSWORD=x psql -Xw -h $HOSTNAME -U intern postgres -c '' 2>&1", "pg_hba.conf rejects")
		}
	}
	c.CheckOutput("pg2", 1, "pgquorum config set work_mem=much", "nothing was done")
	c.CheckOutput("pg2", 1, "pgquorum switchover", "needs a primary")
	c.show("pg2", "pgquorum config set work_mem=9MB shared_buffers=40MB")
	c.CheckOutput("pg3", 2, "pgquorum status", "pending restart: shared_buffers")
	c.show("pg2", "pgquorum restart")
	c.CheckOutput("pg2", 0, "pgquorum promote --check", "other values for shared_buffers, work_mem")
	c.KillNodes("pg1")
	c.waitFollowers("pg3", 2, "streaming")
	c.show("pg3", "pgquorum hba add host all intern all reject")
	c.Must(c.Wipe(c.Ctx, "pg2"))
	c.CheckOutput("pg3", 1, "pgquorum config set jit=off", "no majority")
	c.Must(c.Up(c.Ctx))
	harness.ExecIn(c.Cluster, site, "pgquorum hba add host all later all reject 2>&1 && pgquorum config set work_mem=77MB jit=off 2>&1")
	c.waitFollowers("pg1", 3, "streaming a1:5432: .")
	everywhere("9MB 40MB off")
	c.CheckOutput("pg1", 0, "pgquorum hba list --node pg2", "host all later all reject")
	c.CheckOutput("pg1", 0, "pgquorum config diff", "the same on pg1, pg2, pg3")
	c.CheckOutput("pg1", 1, "pgquorum config reset jit", "has the source's value")
	c.show("pg1", "pgquorum config reset work_mem && pgquorum config history && pgquorum reload && pgquorum reinit pg3 && pgquorum promote --check")
	everywhere("77MB 40MB off")

	h := c.Ledger.Stop()
	c.waitReads(h)
	c.Must(site.Pause(c.Ctx))
	c.show("pg1", "pgquorum promote --may-lose-commits")
	c.checkPromoted()
	everywhere("77MB 40MB off")
	c.MustSQL(c.PrimaryNode(), "create table drill as select 1")
	c.CheckOutput("pg1", 1, "pgquorum demote", "does not answer")
	c.Must(site.Unpause(c.Ctx))
	c.waitSQL(site, "create table meanwhile (); select 1", "1")
	c.CheckOutput("pg1", 1, "pgquorum demote", "takes writes too")
	c.show("pg1", "pgquorum demote --may-lose-commits 2>&1 && pgquorum discarded")
	c.CheckOutput("pg2", 0, "pgquorum discarded", "drill")
	c.waitSQL(c.ContainerOf("pg2"), "select string_agg(relname, ' ') from pg_class where relname in ('drill', 'meanwhile')", "meanwhile")
	c.waitReads(h)
	_, err := site.Stop(c.Ctx, time.Minute)
	c.Must(err)
	c.show("pg1", "pgquorum promote")
	address, err := c.Address()
	c.Must(err)
	c.WaitRoleAt(address, false)
}

// TestStandbyClusterWitness: the witness is listed and healthy, before a promotion and after a demotion.
func TestStandbyClusterWitness(t *testing.T) {
	needs.Declare(t, needs.Long)
	tuned := filepath.Join(t.TempDir(), "tuned.yml")
	witness, err := filepath.Abs("compose/witness.yml")
	if err = errors.Join(err, os.WriteFile(tuned, []byte(`services: {pg1: {environment: {PGQUORUM_TUNE: "on"}}}`), 0o644)); err != nil {
		t.Fatal(err)
	}
	c := newStandbyCluster(t, witness, tuned)
	site := c.startSingleSite()
	c.follow("postgresql://mover:change-me@a1")
	check := func() {
		t.Helper()
		for _, n := range c.Nodes() {
			c.CheckOutput(n, 0, "pgquorum status --wait", "pg3 witness")
		}
		c.CheckOutput("pg3", 0, "pgquorum health --ready", "the witness of a standby cluster")
		c.CheckOutput("pg3", 1, "pgquorum promote", "on a node with Postgres")
		c.CheckOutput("pg3", 1, "pgquorum config set jit=off", "on a node with Postgres")
	}
	check()
	c.CheckOutput("pg1", 0, "pgquorum promote --check", "shared_buffers, work_mem")
	c.Must(site.Pause(c.Ctx))
	c.CheckOutput("pg1", 0, "pgquorum promote --may-lose-commits", "the cluster is promoted")
	c.AwaitRedundancy()
	c.CheckOutput("pg1", 0, "pgquorum promote", "already promoted")
	c.Must(site.Unpause(c.Ctx))
	c.waitSQL(site, "create table meanwhile (); select 1", "1")
	c.show("pg1", "pgquorum demote --may-lose-commits")
	check()
}

// TestDelay: a dropped table and database stay for the delay, through a kill and a new timeline. A promotion replays the rest.
func TestDelay(t *testing.T) {
	needs.Declare(t, needs.Nightly)
	for _, by := range []string{"stream", "bucket"} {
		t.Run(by, func(t *testing.T) {
			c, store, address := newStandbyCluster(t), harness.StartS3(t, ""), "postgresql://mover:change-me@a1,a2,a3"
			first := c.startFirstSite(store)
			site := first[0]
			c.waitSQL(site, "create table orders as select 7", "")
			c.waitSQL(site, "create database shop", "")
			if by == "bucket" {
				harness.ExecIn(c.Cluster, site, "pgquorum backup --wait 2>&1")
				harness.Setenv(t, map[string]string{"AWS_ACCESS_KEY_ID": harness.S3KeyID, "AWS_SECRET_ACCESS_KEY": harness.S3Secret})
				address = store.Address
			}
			t.Setenv("PGQUORUM_FOLLOW_DELAY", "1h")
			c.follow(address)
			c.waitFollowers("pg1", 3, "streaming")
			c.waitSQL(site, "drop table orders", "")
			c.waitSQL(site, "drop database shop", "")
			c.KillNodes("pg2")
			site = first[1]
			harness.ExecIn(c.Cluster, site, "pgquorum switchover a2 2>&1 && pgquorum pause")
			c.Must(c.Up(c.Ctx))
			c.waitSQL(site, "create table bulk as select generate_series(1, 200000); select pg_walfile_name(pg_current_wal_lsn()) > '00000002'", "t")
			segment := harness.ExecIn(c.Cluster, site, "psql -XAt -U postgres -c 'select pg_walfile_name(pg_current_wal_lsn())'")
			for _, n := range c.Nodes() {
				c.WaitOutput(n, "ls $PGDATA/pg_wal/pgquorum_delayed", segment, 0)
				c.WaitOutput(n, "psql -U postgres shop -c '' && pg_dump -U postgres --lock-wait-timeout=5s -t orders", "COPY public.orders", 0)
			}
			c.show("pg1", "pgquorum status | cat")

			t.Setenv("PGQUORUM_FOLLOW_DELAY", "3s")
			c.Must(c.Up(c.Ctx, "pg3"))
			c.waitSQL(c.ContainerOf("pg3"), "select count(*) from bulk where to_regclass('orders') is null", "200000")
			c.waitSQL(site, "insert into bulk values (0)", "")
			c.waitSQL(c.ContainerOf("pg3"), "select count(*) from bulk", "200001")
			_, err := site.Stop(c.Ctx, time.Minute)
			c.Must(err)
			c.show("pg1", "pgquorum promote")
			c.checkPromoted()
			c.waitSQL(c.ContainerOf("pg2"), "select count(*) from bulk", "200001")
		})
	}
}
