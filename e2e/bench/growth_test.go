// SPDX-License-Identifier: Apache-2.0

//go:build e2e && bench

package bench

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
)

// growthSteps are the rows of the table. Each is ours, or the plain tool with which the one before it is compared.
var growthSteps = []string{"clone", "pg_basebackup", "failover", "rewind", "backup", "pgBackRest backup",
	"backup again", "pgBackRest backup again", "restore", "upgrade", "upgrade outage"}

type growthCost struct {
	took   time.Duration
	peakMB int // of the largest pgquorum process; zero: a plain tool
}

// growthRun measures one database.
type growthRun struct {
	*harness.Cluster
	share string
	costs map[string]growthCost
}

// TestBenchGrowth prints how time and memory grow between two sizes, PGQ_BENCH_MB, and between two numbers of tables,
// PGQ_BENCH_TABLES. It runs on Postgres 15, so that there is something to upgrade.
func TestBenchGrowth(t *testing.T) {
	const withPgBackRest = "pgq-growth"
	harness.BashIn(t, "e2e/origins", nil, "docker build -q -t "+withPgBackRest+" - <<E\nFROM "+harness.ImageOf(t, "15")+
		"\nRUN apt-get update -qq -o Acquire::Check-Valid-Until=false && apt-get install -y -qq --no-install-recommends pgbackrest\nE")
	for _, axis := range [][3]string{{"MB", "PGQ_BENCH_MB", unlessShort("1000 10000", "10 20")}, {"tables", "PGQ_BENCH_TABLES", unlessShort("1000 10000", "10 20")}} {
		t.Run(axis[0], func(t *testing.T) {
			var sizes [2]int
			if _, err := fmt.Sscan(cmp.Or(os.Getenv(axis[1]), axis[2]), &sizes[0], &sizes[1]); err != nil {
				t.Fatalf("%s must be two numbers: %v", axis[1], err)
			}
			var costs [2]map[string]growthCost
			for i, n := range sizes {
				mb, tables := n, 0
				if axis[0] == "tables" {
					mb, tables = unlessShort(100, 10), n
				}
				if !t.Run(fmt.Sprint(n), func(t *testing.T) { costs[i] = measureGrowth(t, withPgBackRest, mb, tables) }) {
					return
				}
			}
			t.Log("\n" + growthTable(axis[0], sizes, costs))
		})
	}
}

func growthTable(unit string, sizes [2]int, costs [2]map[string]growthCost) string {
	text := fmt.Sprintf("||%d %s|%d %[2]s|Growth|Ours ÷ this|Peak memory|\n|---|---|---|---|---|---|\n", sizes[0], unit, sizes[1])
	for i, step := range growthSteps {
		a, b, versus, memory := costs[0][step], costs[1][step], "", ""
		if strings.HasPrefix(step, "pg") {
			ours := growthSteps[i-1]
			versus = fmt.Sprintf("%.2f, %.2f", costs[0][ours].took.Seconds()/a.took.Seconds(), costs[1][ours].took.Seconds()/b.took.Seconds())
		} else if a.peakMB > 0 {
			memory = fmt.Sprintf("%d, %d MB", a.peakMB, b.peakMB)
		}
		text += fmt.Sprintf("|%s|%.1f s|%.1f s|%.1f×|%s|%s|\n", step, a.took.Seconds(), b.took.Seconds(), b.took.Seconds()/a.took.Seconds(), versus, memory)
	}
	return text
}

func measureGrowth(t *testing.T, image string, mb, tables int) map[string]growthCost {
	g := growthRun{share: t.TempDir(), costs: map[string]growthCost{}}
	if err := os.Chmod(g.share, 0o777); err != nil {
		t.Fatal(err)
	}
	g.Cluster = harness.StartIdleCluster(t, harness.Options{Image: image, BackupDir: g.share, Minutes: 240,
		Env: map[string]string{"PGQUORUM_BACKUP": "file:///backup", "PGQUORUM_BACKUP_TRIAL": "no", "PGQUORUM_REJOIN_KEEP": "0"}})
	g.fill(mb, tables)
	t.Run("plain tools", func(t *testing.T) {
		plain := *g.Cluster
		plain.T = t
		growthRun{&plain, g.share, g.costs}.measurePlainTools()
	})
	load := g.startLoad()
	g.measureClone()
	g.measureFailoverAndRewind()
	g.measureBackups()
	g.Must(load.Kill(g.Ctx))
	g.measureRestore()
	g.startLoad()
	g.measureUpgrade()
	return g.costs
}

func (g growthRun) fill(mb, tables int) {
	const mbPerScale = 15
	g.ExecAsPostgres(g.PrimaryNode(), fmt.Sprintf(`pgbench -q -i -I dtGvp -s %d && psql -Xq -v ON_ERROR_STOP=1 -c "DO \$\$ BEGIN FOR i IN 1..%d LOOP
		EXECUTE format('CREATE TABLE t%%s (id int PRIMARY KEY, x text); INSERT INTO t%%1\$s VALUES (1)', i); IF i %% 100 = 0 THEN COMMIT; END IF;
		END LOOP; END \$\$" -c CHECKPOINT`, max(1, mb/mbPerScale), tables))
	g.AwaitRedundancyWithin(time.Hour)
	g.Eventually("the archive has caught up", func(ctx context.Context) error {
		out, err := g.Exec(ctx, g.PrimaryNode(), "pgquorum status")
		return harness.ErrorIf(err != nil || !strings.Contains(strings.Join(strings.Fields(out), " "), " 0 s behind"), out)
	})
}

// steadyLoad is a fixed rate, so that every step has the same load however fast it is.
const steadyLoad = `while :; do pgbench -n -c 4 -R 100 -T 3600 "$0" >/dev/null 2>&1; sleep 1; done`

func (g growthRun) startLoad() docker.Container {
	dsn, err := g.DSN()
	g.Must(err)
	return harness.StartContainer(g.T, docker.Options{Image: g.Image, Flags: []string{"--network", "host", "--entrypoint", "sh"}, Args: []string{"-c", steadyLoad, dsn}})
}

// measure records the time of a step, and the peak memory of pgquorum's processes in the cluster meanwhile.
func (g growthRun) measure(step string, do func()) {
	for _, p := range g.ownProcesses() {
		_ = os.WriteFile("/proc/"+string(p)+"/clear_refs", []byte("5"), 0) // resets VmHWM
	}
	began := time.Now()
	do()
	cost := growthCost{took: time.Since(began)}
	for _, p := range g.ownProcesses() {
		cost.peakMB = max(cost.peakMB, p.peakRSS(g.T))
	}
	g.costs[step] = cost
	g.T.Logf("%s: %+v", step, cost)
}

func (g growthRun) ownProcesses() (all []pid) {
	for _, n := range g.Nodes() {
		if state, err := g.ContainerOf(n).State(g.Ctx); err == nil && state.Running {
			own, archive := findBackupProcesses(g.T, g.ContainerOf(n))
			if all = append(all, own); archive != "" {
				all = append(all, archive)
			}
		}
	}
	return all
}

// takeFrom replaces a step's time by the last number of seconds that a pattern finds in a text.
func (g growthRun) takeFrom(step, pattern, text string) {
	found := regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1)
	if len(found) == 0 {
		g.T.Fatalf("%s: %q is not in:\n%s", step, pattern, text)
	}
	seconds, err := strconv.ParseFloat(found[len(found)-1][1], 64)
	g.Must(err)
	g.costs[step] = growthCost{time.Duration(seconds * float64(time.Second)), g.costs[step].peakMB}
}

func (g growthRun) measureClone() {
	node := g.OtherNode(g.PrimaryNode())
	g.measure("clone", func() {
		g.Must(g.Wipe(g.Ctx, node))
		g.Must(g.Up(g.Ctx, node))
		harness.WaitLog(g.T, g.ContainerOf(node), "copying the data of", 1)
		g.AwaitRedundancyWithin(time.Hour)
	})
	g.takeFrom("clone", `the data is copied \(([0-9.]+) s\)`, harness.Logs(g.T, g.ContainerOf(node)))
}

// measureFailoverAndRewind kills a primary that has a commit of its own, so that it must be rewound.
func (g growthRun) measureFailoverAndRewind() {
	old := g.PrimaryNode()
	_, err := g.Diverge(g.Ctx, old)
	g.Must(err)
	g.measure("failover", func() { g.KillAndAwaitFailover(old) })
	g.measure("rewind", func() {
		g.Must(g.ContainerOf(old).Restart(g.Ctx))
		g.AwaitRedundancyWithin(time.Hour)
	})
	g.takeFrom("rewind", `the data is rewound \(([0-9.]+) s\)`, harness.Logs(g.T, g.ContainerOf(old)))
}

// evictData drops a server's large files from the page cache. Otherwise the preceding steps would decide which tool
// reads from memory.
const evictData = `sync -f $PGDATA && find $PGDATA/base -size +1M -exec dd if={} iflag=nocache count=0 status=none ';'`

// measureBackups takes one base backup from disk, and another with whatever the page cache has kept.
func (g growthRun) measureBackups() {
	for _, n := range g.Nodes() {
		harness.ExecIn(g.Cluster, g.ContainerOf(n), evictData)
	}
	primary := g.ContainerOf(g.PrimaryNode())
	for _, step := range []string{"backup", "backup again"} {
		g.measure(step, func() { harness.ExecIn(g.Cluster, primary, "pgquorum backup --wait 2>&1") })
	}
}

// measureRestore restores into a cluster of one node, until that accepts writes.
func (g growthRun) measureRestore() {
	g.T.Run("restore", func(t *testing.T) {
		began := time.Now()
		c := harness.StartContainer(t, docker.Options{Image: g.Image, Flags: []string{"-h", "pg1", "-v", harness.NewVolume(t) + ":/var/lib/postgresql", "-v", g.share + ":/backup"},
			Env: []string{"POSTGRES_PASSWORD=" + harness.Password, "PGQUORUM_PEERS=pg1", "PGQUORUM_SECRET=" + rand.Text() + rand.Text(), "PGQUORUM_RESTORE=latest", "PGQUORUM_RESTORE_FROM=file:///backup"}})
		if res, err := c.Exec(harness.Deadline(t, time.Hour), "sh", "-c", "until pgquorum health --ready; do sleep 0.2; done"); err != nil || res.Code != 0 {
			t.Fatalf("%v: %s", err, res.Stderr)
		}
		own, _ := findBackupProcesses(t, c)
		g.costs["restore"] = growthCost{time.Since(began), own.peakRSS(t)}
	})
}

func (g growthRun) measureUpgrade() {
	for _, n := range g.Nodes() {
		_, err := g.Exec(g.Ctx, n, "pgquorum kit")
		g.Must(err)
	}
	g.Must(g.WithImage(harness.ImageOf(g.T, "18")).Up(g.Ctx, g.Nodes()...))
	g.AwaitRedundancyWithin(time.Hour)
	g.measure("upgrade", func() { g.RunUpgrade("--timeout 2h") })
	ms, err := g.Exec(g.Ctx, g.PrimaryNode(), `pgquorum history --json | grep -o '"outage_ms": *[0-9]*' | tr -dc '0-9\n' | sort -n | tail -1`)
	g.Must(err)
	outage, err := time.ParseDuration(ms + "ms")
	g.Must(err)
	g.costs["upgrade outage"] = growthCost{took: outage}
}

// measurePlainTools copies the cluster with pg_basebackup, and backs that copy up with pgBackRest: with zstd's fastest level
// as we do, with a process for each CPU, and under the same load.
func (g growthRun) measurePlainTools() {
	const settings = "export PGDATA=/var/lib/postgresql/plain PGBACKREST_PG1_PATH=/var/lib/postgresql/plain PGBACKREST_REPO1_PATH=/var/lib/postgresql/repository " +
		"PGBACKREST_STANZA=plain PGBACKREST_LOG_LEVEL_FILE=off PGBACKREST_COMPRESS_TYPE=zst PGBACKREST_COMPRESS_LEVEL=1 PGBACKREST_PROCESS_MAX=$(nproc)\n"
	const start = "pg_ctl -s -w -t 3600 -l /tmp/log -o '-c archive_mode=on -c listen_addresses= -c archive_command=\"pgbackrest archive-push %p\"' start"
	source := g.ContainerOf(g.PrimaryNode()).ID
	c := harness.StartContainer(g.T, docker.Options{Image: g.Image, Args: []string{"infinity"},
		Flags: []string{"-u", "postgres", "--init", "--network", "container:" + source, "-v", harness.NewVolume(g.T) + ":/var/lib/postgresql", "--entrypoint", "sleep"}})
	run := func(step, line string) {
		began := time.Now()
		harness.ExecIn(g.Cluster, c, settings+line)
		g.costs[step] = growthCost{took: time.Since(began)}
	}
	load := g.startLoad()
	run("pg_basebackup", "pg_basebackup -h 127.0.0.1 -c fast --no-manifest -D $PGDATA")
	g.Must(load.Kill(g.Ctx))
	run("", start+" && pgbackrest stanza-create && { setsid sh -c '"+steadyLoad+"' postgres </dev/null >/dev/null 2>&1 & }")
	run("", evictData)
	for _, step := range []string{"pgBackRest backup", "pgBackRest backup again"} {
		run(step, "pgbackrest --type=full --start-fast --repo1-retention-full=2 backup")
	}
}
