// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package migration

import (
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	document "github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/e2e/ledger"
	"github.com/pgquorum/pgquorum/e2e/stack"
	"github.com/pgquorum/pgquorum/tools/manual"
	"github.com/pgquorum/pgquorum/tools/needs"
)

const (
	followRule = "host replication,all mover all scram-sha-256"
	followSlot = "select count(*) from pg_replication_slots where slot_name like 'pgquorum_follow_%'"
)

// standbyCluster is the shipped compose file with PGQUORUM_FOLLOW. Its sources run on its network.
type standbyCluster struct {
	*harness.Cluster
	password string // of postgres, also on the sources
}

func newStandbyCluster(t *testing.T, overrides ...string) *standbyCluster {
	tc := harness.NewClusterFromCopy(t, t.TempDir(), overrides...)
	password, err := tc.Password()
	tc.Must(err)
	_, err = tc.Compose(tc.Ctx, "up", "--no-start", "--no-deps", stack.Gateway) // creates the network
	tc.Must(err)
	return &standbyCluster{tc, password}
}

func (c *standbyCluster) follow(address string) {
	c.T.Setenv("PGQUORUM_FOLLOW", address)
	c.Must(c.Up(c.Ctx))
}

// startSource runs a container under a host name.
func (c *standbyCluster) startSource(name string, o docker.Options) docker.Container {
	o.Flags = append(o.Flags, "--network", c.Project()+"_default", "--network-alias", name, "-h", name, "-p", "127.0.0.1::5432", "-e", "POSTGRES_PASSWORD="+c.password)
	return harness.StartContainer(c.T, o)
}

// waitSQL repeats a statement in a container until it returns want.
func (c *standbyCluster) waitSQL(in docker.Container, sql, want string) {
	c.T.Helper()
	origin{}.waitQueryResult(c.T, in, sql, want)
}

// write starts clients that write to whichever of the sources and nodes takes writes.
func (c *standbyCluster) write(sources ...docker.Container) {
	dsn, err := c.DSN()
	c.Must(err)
	for _, s := range sources {
		address, err := s.Addr(c.Ctx, "5432")
		c.Must(err)
		dsn = strings.Replace(dsn, "@", "@"+address+",", 1)
	}
	c.Ledger, err = ledger.Start(c.Ctx, ledger.Options{DSN: dsn, Writers: 2})
	c.Must(err)
	c.WaitForWrite()
}

// waitFollowers waits until a node's status shows n nodes, whose state and trouble contain want.
func (c *standbyCluster) waitFollowers(node string, n int, want string) {
	c.T.Helper()
	c.Eventually(fmt.Sprintf("%d nodes say %q", n, want), func(ctx context.Context) error {
		res, err := c.ContainerOf(node).Exec(ctx, "pgquorum", "status", "--json")
		var d document.Doc
		if err == nil {
			err = json.Unmarshal([]byte(res.Stdout), &d)
		}
		d.Followers = slices.DeleteFunc(d.Followers, func(f document.Follower) bool { return f.State == "unreachable" })
		for _, f := range d.Followers {
			if text := f.State + " " + f.Source + ": " + f.Trouble + "."; !strings.Contains(text, want) {
				return fmt.Errorf("%s is %s", f.Name, text)
			}
		}
		if err == nil && len(d.Followers) != n {
			err = fmt.Errorf("the status is %s", res.Stdout)
		}
		return err
	})
}

// waitReads waits until the gateway's read port returns every row that has been acknowledged so far.
func (c *standbyCluster) waitReads(h ledger.History) {
	c.T.Helper()
	dsn, err := c.ReadAddress()
	c.Must(err)
	c.Eventually("all rows are readable", func(ctx context.Context) error {
		conn, err := c.Connect(ctx, dsn)
		if err != nil {
			return err
		}
		defer conn.Close(ctx)
		keys, err := c.Ledger.StoredAt(ctx, conn)
		if err != nil {
			return err
		}
		return ledger.Check(h, keys).Missing()
	})
}

// moveIn stops the source and promotes, as the manual says. No node may need another clone.
func (c *standbyCluster) moveIn(sources ...docker.Container) {
	c.T.Helper()
	c.CheckOutput("pg2", 1, "pgquorum promote --may-lose-commits", "still takes writes")
	began := time.Now()
	for _, s := range sources {
		_, err := s.Stop(c.Ctx, time.Minute)
		c.Must(err)
	}
	shell := harness.NewDocShell(c.T, c.Environ())
	shell.Node = "pg1"
	c.T.Log(shell.Run("follow-promote"))
	c.WaitForWrite()
	outage, _ := c.Ledger.Snapshot().Since(began.Add(-time.Second)).Outage()
	c.T.Logf("no writes for %s", outage.Round(10*time.Millisecond))
	c.checkPromoted()
}

// checkPromoted checks that the cluster is an ordinary one, which has kept its three copies.
func (c *standbyCluster) checkPromoted() {
	c.T.Helper()
	c.AwaitRedundancy()
	for _, n := range c.Nodes() {
		c.WaitOutput(n, "ls /var/lib/postgresql/pgquorum/borrowed-role", "No such file", 2)
		if _, after, _ := strings.Cut(harness.Logs(c.T, c.ContainerOf(n)), "promoting the standby cluster"); strings.Contains(after, "cloning") {
			c.T.Errorf("%s was cloned after the promotion", n)
		}
	}
}

// TestStandbyCluster moves in from a single server, after everything that can be wrong with it has been reported.
func TestStandbyCluster(t *testing.T) {
	c := newStandbyCluster(t)
	c.follow("postgresql://mover:change-me@old")
	c.waitFollowers("pg1", 3, "old:5432 does not answer")
	c.CheckOutput("pg1", 1, "pgquorum promote --may-lose-commits", "no copy of the source yet")
	old := c.startSource("old", docker.Options{Image: harness.OfficialImage(t, "18")})
	c.waitSQL(old, "select count(*) from pg_settings where name = 'listen_addresses' and setting = '*'", "1")
	c.waitFollowers("pg1", 3, "has no rule in pg_hba.conf")
	c.waitSQL(old, "create role mover login password 'other'; copy (select '"+followRule+"') to program 'cat >>pg_hba.conf'; select pg_reload_conf()", "t")
	c.waitFollowers("pg2", 3, "refuses the password of mover")
	c.waitSQL(old, "update pg_database set datcollversion = '1.0' where datname = 'postgres'; drop role mover; "+manual.Block(t, "follow-role")+"; select 1", "1")
	c.waitFollowers("pg3", 3, "by collation version 1.0")
	c.waitSQL(old, followSlot, "0")
	c.write(old)
	c.waitSQL(old, "update pg_database set datcollversion = pg_database_collation_actual_version(oid) where datname = 'postgres' returning 1", "1")
	c.waitFollowers("pg1", 3, "streaming old:5432: .")
	c.waitSQL(old, followSlot, "3")
	c.waitReads(c.Ledger.Snapshot())
	c.CheckOutput("pg1", 0, "pgquorum health --ready", "a standby cluster; streaming")
	c.CheckOutput("pg1", 0, "pgquorum doctor | head -1", "ok cluster a standby cluster, with 3 nodes that stream")

	c.KillNodes("pg1")
	c.waitFollowers("pg2", 2, "streaming")
	c.waitReads(c.Ledger.Snapshot())
	c.CheckOutput("pg2", 1, "pgquorum promote", "waiting for pg1: every node must run")
	c.Must(c.Up(c.Ctx, "pg1"))
	c.waitFollowers("pg2", 3, "streaming")

	c.moveIn(old)
	c.KillAndAwaitFailover(c.PrimaryNode())
	c.WaitForWrite()
	c.StopAndVerify()

	// The variable is left over, and the source comes back.
	c.Must(c.Up(c.Ctx, c.Nodes()...))
	c.Must(old.Restart(c.Ctx))
	c.waitSQL(old, followSlot, "0")
	c.Must(c.Wipe(c.Ctx, c.OtherNode(c.PrimaryNode())))
	c.Must(c.Up(c.Ctx, c.Nodes()...))
	c.AwaitRedundancy()
	c.waitSQL(old, followSlot, "0")
}

// TestStandbyClusterOfPatroni follows Patroni through a switchover, and moves in.
func TestStandbyClusterOfPatroni(t *testing.T) {
	needs.Declare(t, needs.Nightly)
	c, image := newStandbyCluster(t), origins[0].image(t)
	first := c.startSource("shop-db-1", docker.Options{Image: image, Args: []string{"patroni"}, Flags: []string{"--stop-signal", "TERM"}})
	c.waitSQL(first, "select pg_is_in_recovery()", "f")
	second := c.startSource("shop-db-2", docker.Options{Image: image, Args: []string{"patroni"}, Flags: []string{"--stop-signal", "TERM"}})
	const synchronous = "select count(*) from pg_stat_replication where sync_state = 'sync'"
	c.waitSQL(first, synchronous, "1")
	c.write(first, second)
	c.follow("postgresql://replicator:replicates@shop-db-1,shop-db-2")
	c.waitFollowers("pg1", 3, "streaming shop-db-1:5432: .")
	for _, step := range []struct {
		name string
		to   docker.Container
	}{{"shop-db-2", second}, {"shop-db-1", first}} {
		c.Eventually("Patroni has a candidate", func(context.Context) error {
			list := harness.ExecIn(c.Cluster, first, "patronictl -c /tmp/patroni.yml list")
			return harness.ErrorIf(!regexp.MustCompile(step.name+` \| Sync Standby \| (running|streaming)`).MatchString(list), list)
		})
		harness.ExecIn(c.Cluster, first, "patronictl -c /tmp/patroni.yml switchover --force --candidate "+step.name+" 2>&1")
		c.waitFollowers("pg1", 3, "streaming "+step.name+":5432: .")
		c.waitSQL(step.to, synchronous, "1")
		c.WaitForWrite()
		c.waitReads(c.Ledger.Snapshot())
	}
	harness.ExecIn(c.Cluster, first, "patronictl -c /tmp/patroni.yml edit-config --force --set synchronous_mode=false --set synchronous_mode_strict=false")
	c.waitSQL(first, synchronous, "0")
	_, err := second.Stop(c.Ctx, time.Minute)
	c.Must(err)
	c.moveIn(first)
	c.StopAndVerify()
}

// TestSecondSite follows another pgquorum through a failover, and is promoted after that is destroyed, or else stopped.
func TestSecondSite(t *testing.T) {
	needs.Declare(t, needs.Long, needs.Matrix)
	for _, by := range harness.Sample(1, []string{"stream", "bucket", "planned"}) {
		t.Run(by, func(t *testing.T) {
			c, store := newStandbyCluster(t), harness.StartS3(t, "")
			site := c.startFirstSite(store)
			c.write(site...)
			if by != "bucket" {
				c.follow("postgresql://mover:change-me@a1,a2,a3")
			} else {
				harness.Setenv(t, map[string]string{"AWS_ACCESS_KEY_ID": harness.S3KeyID, "AWS_SECRET_ACCESS_KEY": harness.S3Secret})
				c.follow(store.Address)
			}
			c.waitFollowers("pg1", 3, "streaming")
			c.waitReads(c.Ledger.Snapshot())
			harness.ExecIn(c.Cluster, site[0], "pgquorum hba add host all intern all reject 2>&1 && pgquorum config set work_mem=77MB 2>&1")
			for _, n := range c.Nodes() {
				c.WaitOutput(n, "pgquorum promote --check && grep intern $PGDATA/pg_hba.conf && psql -U postgres -Atc 'show work_mem'", "77MB", 0)
			}
			if by == "planned" {
				harness.ExecIn(c.Cluster, site[0], "pgquorum pause")
				c.moveIn(site[0])
				c.StopAndVerify()
				return
			}
			c.Must(site[0].Kill(c.Ctx))
			c.WaitForWrite()
			c.waitReads(c.Ledger.Snapshot())
			c.waitFollowers("pg1", 3, "streaming")
			if strings.Contains(harness.Logs(t, c.ContainerOf("pg1")), "change-me") {
				t.Error("the log has the source's password")
			}
			arrived := c.Ledger.Snapshot()
			c.waitReads(arrived)
			for _, n := range site[1:] {
				c.Must(n.Kill(c.Ctx))
			}
			c.CheckOutput("pg2", 1, "pgquorum promote", "--may-lose-commits gives up")
			c.promoteThroughKill()
			c.WaitForWrite()
			c.waitReads(arrived)
			c.AwaitRedundancy()
			c.Ledger.Stop()
			c.waitSQL(c.ContainerOf("pg3"), "show work_mem", "77MB")
			c.WaitOutput("pg3", "pgquorum store get colour", "teal", 0)
		})
	}
}

// startFirstSite starts a cluster of a1, a2 and a3, whose primary is the first.
func (c *standbyCluster) startFirstSite(store *harness.S3Store) (site []docker.Container) {
	var env []string
	for name, value := range store.Env() {
		env = append(env, name+"="+value)
	}
	for _, name := range []string{"a1", "a2", "a3"} {
		site = append(site, c.startSource(name, docker.Options{Env: env, Flags: harness.MemberFlags(name, "a1,a2,a3")[2:]}))
	}
	c.waitSQL(site[0], "select count(*) from pg_stat_replication where sync_state = 'quorum'", "2")
	c.waitSQL(site[0], manual.Block(c.T, "follow-role")+"; select 1", "1")
	harness.ExecIn(c.Cluster, site[0], "pgquorum hba add '"+followRule+"' 2>&1; pgquorum store put colour teal 2>&1; pgquorum backup --wait 2>&1")
	return site
}

// promoteThroughKill kills all nodes as soon as one has recorded the promotion, which must still complete.
func (c *standbyCluster) promoteThroughKill() {
	_, err := c.Exec(c.Ctx, "pg2", "pgquorum promote --may-lose-commits &>/dev/null & until grep -q promoted /var/lib/postgresql/pgquorum/follow.json; do sleep 0.01; done")
	c.Must(err)
	c.KillNodes(c.Nodes()...)
	c.Must(c.Up(c.Ctx, c.Nodes()...))
}

// TestStandbyClusterLosesWAL: a node takes over a raised limit, and a delayed one keeps a dropped table. One whose WAL is gone
// says so, and keeps its data.
func TestStandbyClusterLosesWAL(t *testing.T) {
	needs.Declare(t, needs.Long)
	c := newStandbyCluster(t)
	old := c.startSource("old", docker.Options{Image: harness.OfficialImage(t, "18")})
	c.waitSQL(old, "select count(*) from pg_settings where name = 'listen_addresses' and setting = '*'", "1")
	c.waitSQL(old, "create table kept as select 7; copy (select 'host replication all all scram-sha-256') to program 'cat >>pg_hba.conf'; select pg_reload_conf()", "t")
	c.follow("postgresql://postgres:" + url.QueryEscape(c.password) + "@old")
	c.waitFollowers("pg1", 3, "streaming")
	c.waitSQL(old, "alter system set max_connections = 150", "")
	_, err := old.Stop(c.Ctx, time.Minute)
	c.Must(err)
	c.Must(old.Restart(c.Ctx))
	for _, n := range c.Nodes() {
		c.waitSQL(c.ContainerOf(n), "show max_connections", "150")
	}

	t.Setenv("PGQUORUM_FOLLOW_DELAY", "1h")
	c.Must(c.Up(c.Ctx, c.Nodes()...))
	c.waitFollowers("pg1", 3, "streaming")
	c.waitSQL(old, "drop table kept; select 1", "1")
	c.waitSQL(old, "select count(*) from pg_stat_replication where flush_lsn >= pg_current_wal_flush_lsn()", "3")
	c.waitSQL(c.ContainerOf("pg1"), "table kept", "7")

	t.Setenv("PGQUORUM_FOLLOW_DELAY", "")
	c.KillNodes(c.Nodes()...)
	c.waitSQL(old, "alter system set max_slot_wal_keep_size = '1MB'", "")
	c.waitSQL(old, "select pg_reload_conf()", "t")
	for range 4 {
		c.waitSQL(old, "select pg_logical_emit_message(false, '', '') < pg_switch_wal()", "t")
		c.waitSQL(old, "checkpoint", "")
	}
	c.waitSQL(old, "select count(*) from pg_replication_slots where wal_status = 'lost'", "3")
	c.Must(c.Up(c.Ctx, c.Nodes()...))
	c.waitFollowers("pg1", 3, "detached old:5432: old:5432 has removed the WAL")
	c.Must(old.Kill(c.Ctx))
	c.waitFollowers("pg1", 3, "detached old:5432: old:5432 does not answer")
	c.CheckOutput("pg3", 0, "pgquorum promote --may-lose-commits", "Given up: whatever the source has committed after")
	c.checkPromoted()
}
