// SPDX-License-Identifier: Apache-2.0

//go:build e2e && bench

package bench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/e2e/ledger"
)

// sample is one round of one fault.
type sample struct {
	libpq, prober, back time.Duration
	failed              int // writes of the libpq client that were not acknowledged
	steal               int // CPU steal in percent, from the fault until writes resumed
}

// stealLimit is the CPU steal time, in percent, above which a round measures the hypervisor rather than the cluster.
const stealLimit = 12

func benchFaults() []harness.Fault {
	return []harness.Fault{harness.KillInit, harness.KillPrimary, harness.KillPostmaster, harness.PausePrimary, harness.StopPrimary, harness.SwitchOver, harness.KillStandby, harness.KillLeader}
}

// TestBenchFailover prints write outages without judging them. It fails only if an acknowledged row is lost or the
// cluster does not become redundant again.
func TestBenchFailover(t *testing.T) {
	rounds := harness.Rounds(t, 10)
	tc := harness.StartCluster(t, harness.Options{Minutes: 24 * 60})
	tc.Ledger.Stop() // StartCluster's two writers: the bench has its own, paced as the figures are defined
	startLoad(tc, os.Getenv("PGQ_BENCH_LOAD"))
	var table strings.Builder
	fmt.Fprintf(&table, "%-26s %6s %8s %8s %8s %8s %10s %10s %6s %4s %9s %9s %9s %8s\n", "fault", "rounds", "left out", "p50 ms", "p99 ms", "max ms",
		"prober p50", "prober max", "failed", "lost", "back p50", "back max", "steal p50", "goal ms")
	only := os.Getenv("PGQ_BENCH_FAULT")
	for _, f := range benchFaults() {
		if only != "" && f.Name != only {
			continue
		}
		var got []sample
		spoiled := 0
		for range rounds {
			s, err := measureFault(tc, f)
			if errors.Is(err, harness.ErrSameNode) {
				t.Logf("%s: round not counted: %v", f.Name, err)
				continue
			}
			tc.Must(err)
			t.Logf("%s: libpq %s, prober %s, redundant %s after the return, steal %d %%", f.Name, s.libpq, s.prober, s.back, s.steal)
			if s.steal > stealLimit {
				spoiled++
				continue
			}
			got = append(got, s)
		}
		table.WriteString(formatRow(f, got, spoiled))
	}
	saveLogs(tc, os.Getenv("PGQ_BENCH_LOGS"))
	t.Logf("write outage seen by a client of libpq's multi-host list and by a prober of each host; rows of both are checked; left out are rounds"+
		" with more than %d %% CPU steal\n%s", stealLimit, table.String())
}

// loads saturate the CPU: clients that write, and clients that reconnect for each query.
var loads = map[string]string{"writers": "-N -c 16", "logins": "-S -C -c 50"}

// startLoad starts background clients that run until the test ends.
func startLoad(tc *harness.Cluster, name string) {
	tc.T.Helper()
	if name == "" {
		return
	}
	kind, ok := loads[name]
	if !ok {
		tc.T.Fatalf("PGQ_BENCH_LOAD=%s: there are %v", name, slices.Sorted(maps.Keys(loads)))
	}
	dsn, err := tc.DSN()
	tc.Must(err)
	line := fmt.Sprintf("pgbench -iqs 10 '%[1]s'; while :; do pgbench -n -j 2 -T 3600 %[2]s '%[1]s'; sleep 0.1; done", dsn, kind)
	c := harness.StartContainer(tc.T, docker.Options{Args: []string{"-c", line}, Flags: []string{"--init", "--entrypoint", "bash", "--network", "host"}})
	tc.Must(docker.Wait(tc.Ctx, "pgbench to begin", func(ctx context.Context) error {
		busy, err := tc.SQL(ctx, tc.PrimaryNode(), "select count(*) > 2 from pg_stat_activity where application_name = 'pgbench'")
		if err == nil && busy != "t" {
			err = errors.New("it has not: " + c.ID)
		}
		return err
	}))
}

func formatRow(f harness.Fault, got []sample, spoiled int) string {
	if len(got) == 0 {
		return fmt.Sprintf("%-26s %6d %8d\n", f.Name, 0, spoiled)
	}
	failed := 0
	var steal []int
	for _, s := range got {
		failed = max(failed, s.failed)
		steal = append(steal, s.steal)
	}
	slices.Sort(steal)
	libpq50, libpqMax := medianAndMax(got, func(s sample) time.Duration { return s.libpq })
	prober50, proberMax := medianAndMax(got, func(s sample) time.Duration { return s.prober })
	back50, backMax := medianAndMax(got, func(s sample) time.Duration { return s.back })
	return fmt.Sprintf("%-26s %6d %8d %8d %8s %8d %10d %10d %6d %4d %9d %9d %9d %8d\n", f.Name, len(got), spoiled, libpq50, p99(got), libpqMax, prober50,
		proberMax, failed, 0, back50, backMax, steal[(len(steal)-1)/2], f.Goal.Milliseconds())
}

// p99 is the outage that 99 of 100 rounds did not exceed, in milliseconds. Fewer than 100 rounds have none.
func p99(got []sample) string {
	if len(got) < 100 {
		return "-"
	}
	sorted := slices.SortedFunc(slices.Values(got), func(a, b sample) int { return cmp.Compare(a.libpq, b.libpq) })
	return fmt.Sprint(sorted[len(got)-1-len(got)/100].libpq.Milliseconds())
}

// cpuTicks is this host's CPU time since boot: the total, and the steal time.
type cpuTicks struct{ all, stolen int }

func readTicks() (cpuTicks, error) {
	var user, nice, system, idle, iowait, irq, softirq, steal int
	text, err := os.ReadFile("/proc/stat")
	if err == nil {
		_, err = fmt.Sscanf(string(text), "cpu %d %d %d %d %d %d %d %d", &user, &nice, &system, &idle, &iowait, &irq, &softirq, &steal)
	}
	return cpuTicks{user + nice + system + idle + iowait + irq + softirq + steal, steal}, err
}

// steal is the CPU steal time since t, in percent.
func (t cpuTicks) steal() (int, error) {
	now, err := readTicks()
	return 100 * (now.stolen - t.stolen) / max(1, now.all-t.all), err
}

// benchClients write during a round: one with libpq's multi-host string, and one that probes each host.
type benchClients []*ledger.Ledger

func startClients(ctx context.Context, tc *harness.Cluster) (benchClients, error) {
	dsn, err := tc.DSN()
	if err != nil {
		return nil, err
	}
	libpq, err := ledger.Start(ctx, ledger.Options{DSN: dsn})
	if err != nil {
		return nil, err
	}
	prober, err := ledger.Start(ctx, ledger.Options{DSN: dsn, PerHost: true})
	if err != nil {
		libpq.Stop()
		return nil, err
	}
	return benchClients{libpq, prober}, nil
}

// waitRecovered waits until both clients write again after a failure, or for 3 s. It does not query the nodes, because
// docker exec would take CPU from the failover being measured.
func (c benchClients) waitRecovered(ctx context.Context, since time.Time) {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	for _, l := range c {
		_ = docker.Wait(ctx, "a write after a failed one", func(context.Context) error {
			var failed, acked time.Time
			for _, a := range l.Snapshot().Since(since) {
				if a.Outcome == ledger.Acknowledged && a.Done.After(acked) {
					acked = a.Done
				} else if a.Outcome != ledger.Acknowledged && a.Done.After(failed) {
					failed = a.Done
				}
			}
			if failed.IsZero() || acked.Before(failed) {
				return errors.New("not yet")
			}
			return nil
		})
	}
}

func (c benchClients) stop() {
	for _, l := range c {
		l.Stop()
	}
}

func (c benchClients) waitAck(ctx context.Context) error {
	for _, l := range c {
		if err := l.WaitAck(ctx); err != nil {
			return err
		}
	}
	return nil
}

// check stops the clients and compares their outcomes with the stored rows.
func (c benchClients) check(ctx context.Context) error {
	for _, l := range c {
		rep, err := l.Verify(ctx, l.Stop())
		if err == nil {
			err = rep.Err()
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// measureFault injects a fault, waits for writes to resume, heals, waits for redundancy and checks every row.
func measureFault(tc *harness.Cluster, f harness.Fault) (sample, error) {
	var s sample
	ctx, cancel := tc.WithTimeout(4 * time.Minute)
	defer cancel()
	tc.AwaitRedundancy()
	if f.Prepare != nil {
		if err := f.Prepare(ctx, tc); err != nil {
			return s, err
		}
	}
	before := tc.AwaitRedundancy()
	c, err := startClients(ctx, tc)
	if err != nil {
		return s, err
	}
	defer c.stop()
	if err := c.waitAck(ctx); err != nil {
		return s, err
	}
	since := time.Now().Add(-100 * time.Millisecond) // include writes before the fault, which mark the start of the outage
	processor, err := readTicks()
	if err != nil {
		return s, err
	}
	undo, err := f.Inject(ctx, tc)
	if err != nil {
		return s, err
	}
	if f.Expect != harness.SamePrimary {
		c.waitRecovered(ctx, since)
		if _, err := tc.WaitEpoch(ctx, before.Epoch); err != nil {
			return s, err
		}
	}
	if err := c.waitAck(ctx); err != nil {
		return s, err
	}
	if s.steal, err = processor.steal(); err != nil {
		return s, err
	}
	h := c[0].Snapshot().Since(since)
	s.libpq, _ = h.Outage()
	s.failed = h.Count(ledger.Failed) + h.Count(ledger.Unknown)
	s.prober, _ = c[1].Snapshot().Since(since).Outage()
	returned := time.Now()
	if undo != nil {
		if err := undo(ctx); err != nil {
			return s, err
		}
	}
	if _, err := tc.WaitRedundant(ctx, nil); err != nil {
		return s, err
	}
	s.back = time.Since(returned)
	if err := c.check(ctx); err != nil {
		return s, fmt.Errorf("%s: %w", f.Name, err)
	}
	return s, nil
}

// saveLogs writes the nodes' logs to dir, unless dir is empty.
func saveLogs(tc *harness.Cluster, dir string) {
	if dir == "" {
		return
	}
	ctx, cancel := tc.WithTimeout(time.Minute)
	defer cancel()
	for _, name := range tc.Nodes() {
		text, err := tc.ContainerOf(name).Logs(ctx)
		tc.Must(err)
		tc.Must(os.WriteFile(filepath.Join(dir, name+".log"), []byte(text), 0o600))
	}
}
