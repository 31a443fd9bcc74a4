// SPDX-License-Identifier: Apache-2.0

//go:build e2e && bench

package bench

import (
	"cmp"
	"fmt"
	"os"
	"regexp"
	"strconv"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
)

// growthSteps are the rows of the table.
var growthSteps = []string{"failover", "rewind", "upgrade", "upgrade outage"}

type growthCost struct {
	took   time.Duration
	peakMB int // of the largest pgquorum process; zero: not measured
}

// growthRun measures one database.
type growthRun struct {
	*harness.Cluster
	costs map[string]growthCost
}

// TestBenchGrowth prints how a rewind and the upgrade of three nodes grow between two sizes, PGQ_BENCH_MB, and between two
// numbers of tables, PGQ_BENCH_TABLES. It runs on Postgres 15, so that there is something to upgrade.
func TestBenchGrowth(t *testing.T) {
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
				if !t.Run(fmt.Sprint(n), func(t *testing.T) { costs[i] = measureGrowth(t, mb, tables) }) {
					return
				}
			}
			t.Log("\n" + growthTable(axis[0], sizes, costs))
		})
	}
}

func growthTable(unit string, sizes [2]int, costs [2]map[string]growthCost) string {
	text := fmt.Sprintf("||%d %s|%d %[2]s|Growth|Peak memory|\n|---|---|---|---|---|\n", sizes[0], unit, sizes[1])
	for _, step := range growthSteps {
		a, b, memory := costs[0][step], costs[1][step], ""
		if a.peakMB > 0 {
			memory = fmt.Sprintf("%d, %d MB", a.peakMB, b.peakMB)
		}
		text += fmt.Sprintf("|%s|%.1f s|%.1f s|%.1f×|%s|\n", step, a.took.Seconds(), b.took.Seconds(), b.took.Seconds()/a.took.Seconds(), memory)
	}
	return text
}

func measureGrowth(t *testing.T, mb, tables int) map[string]growthCost {
	g := growthRun{costs: map[string]growthCost{}}
	g.Cluster = harness.StartIdleCluster(t, harness.Options{Image: harness.ImageOf(t, "15"), Minutes: 240, Env: map[string]string{"PGQUORUM_REJOIN_KEEP": "0"}})
	g.fill(mb, tables)
	g.startLoad()
	g.measureFailoverAndRewind()
	g.measureUpgrade()
	return g.costs
}

func (g growthRun) fill(mb, tables int) {
	const mbPerScale = 15
	g.ExecAsPostgres(g.PrimaryNode(), fmt.Sprintf(`pgbench -q -i -I dtGvp -s %d && psql -Xq -v ON_ERROR_STOP=1 -c "DO \$\$ BEGIN FOR i IN 1..%d LOOP
		EXECUTE format('CREATE TABLE t%%s (id int PRIMARY KEY, x text); INSERT INTO t%%1\$s VALUES (1)', i); IF i %% 100 = 0 THEN COMMIT; END IF;
		END LOOP; END \$\$" -c CHECKPOINT`, max(1, mb/mbPerScale), tables))
	g.AwaitRedundancyWithin(time.Hour)
}

// steadyLoad is a fixed rate, so that every step has the same load however fast it is.
const steadyLoad = `while :; do pgbench -n -c 4 -R 100 -T 3600 "$0" >/dev/null 2>&1; sleep 1; done`

func (g growthRun) startLoad() {
	dsn, err := g.DSN()
	g.Must(err)
	harness.StartContainer(g.T, docker.Options{Image: g.Image, Flags: []string{"--network", "host", "--entrypoint", "sh"}, Args: []string{"-c", steadyLoad, dsn}})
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
