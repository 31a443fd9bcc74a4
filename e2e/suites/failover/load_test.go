// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package failover

import (
	"cmp"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/impair"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestLoadIsNoFault keeps each load up for PGQ_BENCH_LENGTH beside the writers. Commits suffer, but no other node would do better.
func TestLoadIsNoFault(t *testing.T) {
	needs.Declare(t, needs.Long, needs.Root)
	length, err := time.ParseDuration(cmp.Or(os.Getenv("PGQ_BENCH_LENGTH"), "2m"))
	if err != nil || length <= 0 {
		t.Fatalf("LENGTH=%s is not a duration such as 20s", os.Getenv("PGQ_BENCH_LENGTH"))
	}
	shared := harness.ShareFunc(t, func() *harness.Cluster {
		tc := harness.StartCluster(t, harness.Options{Minutes: 60, Env: harness.StartS3(t, t.TempDir()).Env()})
		tc.MustSQL(tc.PrimaryNode(), "create table wide with (fillfactor = 10) as select g, repeat('x', 700) from generate_series(1, 3000) g")
		return tc
	})
	for _, load := range []struct {
		name           string
		machines, work func(loaded)
	}{
		{"bulk on equal links", loaded.narrowLinks, loaded.bulk},
		{"bulk on equal disks", loaded.slowDisks, loaded.bulk},
		{"checkpoint", loaded.slowDisks, loaded.checkpoint},
		{"backup", loaded.slowDisks, loaded.backup},
		{"clone", loaded.narrowLinks, loaded.clone},
		{"lock queue", func(loaded) {}, loaded.lockQueue},
		{"distant standby", loaded.distantStandby, loaded.commits},
		{"equally slow machines", loaded.crawlingMachines, loaded.commits},
	} {
		shared.Run(load.name, func(tc *harness.Cluster) {
			before := tc.AwaitRedundancy()
			c := loaded{harness.NewScenarioCluster(tc), before.Primary}
			defer func() { c.Must(c.Heal(c.Ctx)) }()
			load.machines(c)
			began := time.Now()
			for time.Since(began) < length {
				load.work(c)
			}
			c.WaitForWrite()
			gap, _ := c.Ledger.Snapshot().Since(began).Outage()
			c.T.Logf("in %s, the longest gap between commits was %s", time.Since(began).Round(time.Second), gap.Round(time.Millisecond))
			epoch, err := c.Epoch(c.Ctx)
			if c.Must(err); epoch != before.Epoch {
				c.T.Errorf("the primary has changed:\n%s", c.ExecOnPrimary("pgquorum history"))
			}
		})
	}
	shared.Finish()
}

// loaded is a cluster whose primary must stay.
type loaded struct {
	*harness.ScenarioCluster
	primary string
}

func (c loaded) narrowLinks() {
	c.Must(c.Impair(c.Ctx, impair.Out, impair.Link{Delay: 5 * time.Millisecond, Kbit: 20000}))
}

func (c loaded) slowDisks() { c.Must(c.ThrottleDisk(c.Ctx, 100)) }

func (c loaded) distantStandby() {
	c.Must(c.Impair(c.Ctx, impair.Both, impair.Link{Delay: 75 * time.Millisecond}, c.OtherNode(c.primary)))
}

func (c loaded) crawlingMachines() {
	c.Must(c.Impair(c.Ctx, impair.Out, impair.Link{Delay: 15 * time.Millisecond, Loss: 1, Kbit: 2000}))
	c.Must(c.ThrottleDisk(c.Ctx, 15))
}

// bulk writes 20 MB, which hold up other commits for longer than PROTOCOL 5.1.e allows a stall on narrow links.
func (c loaded) bulk() {
	c.MustSQL(c.primary, "create table bulk as select g, repeat(md5(g::text), 30) from generate_series(1, 20000) g; drop table bulk")
}

func (c loaded) checkpoint() {
	c.MustSQL(c.primary, "update wide set g = g where g % 2 = 0; checkpoint")
}

func (c loaded) backup() { c.ExecOnPrimary("pgquorum backup --wait") }

func (c loaded) clone() {
	standby := c.OtherNode(c.primary)
	c.Must(c.Wipe(c.Ctx, standby))
	c.Must(c.Start(c.Ctx, standby))
	c.narrowLinks() // the new container's too
	c.Must(c.Redundant(c.Ctx))
}

// lockQueue lets no writer commit for 15 s.
func (c loaded) lockQueue() {
	tables := c.MustSQL(c.primary, "select string_agg(relid::regclass::text, ', ') from pg_stat_user_tables")
	out := c.MustSQL(c.primary, "lock "+tables+"; select pg_sleep(15); select 'queued' from pg_locks where not granted")
	if !strings.Contains(out, "queued") {
		c.T.Fatal("no writer waits for the lock")
	}
}

func (c loaded) commits() {
	c.ExecOnPrimary(`echo "select pg_logical_emit_message(true, 'load', repeat('x', 8000))" | pgbench -U postgres -n -f - -c 4 -R 40 -L 500 -T 10 postgres`)
}
