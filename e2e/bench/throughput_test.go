// SPDX-License-Identifier: Apache-2.0

//go:build e2e && bench

package bench

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/e2e/internal/stats"
)

const (
	throughputGoal = 0.97
	warmUp         = 2 * time.Second
)

// sameSettings apply to both clusters, and turn off periodic background work.
var sameSettings = []string{
	"-c", "autovacuum=off", "-c", "checkpoint_timeout=1h", "-c", "max_wal_size=16GB", "-c", "min_wal_size=1GB",
}

// ourSettings are the settings in which pgquorum differs from the defaults and that may affect commits. The run checks
// that nothing else differs.
var ourSettings = []string{
	"-c", "wal_log_hints=on", "-c", "wal_keep_size=512MB", "-c", "authentication_timeout=5s", "-c", "superuser_reserved_connections=5",
	"-c", "wal_receiver_status_interval=1s", "-c", "restart_after_crash=off",
	"-c", "max_wal_senders=14", "-c", "max_replication_slots=14",
}

// mayDiffer are settings for paths and identities, and wal_segment_size: the cost of our smaller segments counts
// against us.
const mayDiffer = `('wal_segment_size', 'config_file', 'hba_file', 'ident_file', 'ssl_cert_file', 'ssl_key_file', 'synchronous_standby_names',
	'primary_conninfo', 'primary_slot_name', 'external_pid_file', 'port', 'cluster_name')`

// comparison holds the two clusters that are compared.
type comparison struct {
	ours, theirs docker.Container // the primaries
	cluster      *harness.Cluster
	hz           string
}

// comparisonRound is one measurement of both clusters.
type comparisonRound struct {
	ours, theirs float64 // transactions a second
	busy, idle   float64 // our processes' share of one core in percent: while ours works, while theirs does
}

// TestBenchThroughput compares the commit throughput of pgquorum with plain synchronous replication under the same
// settings. Both clusters run at once, and the rounds alternate.
func TestBenchThroughput(t *testing.T) {
	length := harness.EnvInt(t, "PGQ_BENCH_SECONDS", unlessShort(5, 2))
	rounds := harness.Rounds(t, 5)
	var table strings.Builder
	fmt.Fprintf(&table, "%-4s %8s %7s %11s %11s %23s %10s %10s\n", "tls", "clients", "rounds", "ours tps", "theirs tps", "ratio min/median/max", "busy %", "idle %")
	for _, tls := range []bool{true, false} {
		word := map[bool]string{true: "on", false: "off"}[tls]
		if only := os.Getenv("PGQ_BENCH_TLS"); only != "" && only != word {
			continue
		}
		t.Run("tls "+word, func(t *testing.T) {
			s := startComparison(t, tls)
			for _, clients := range []int{1, 8, 32} {
				got := s.compare(t, clients, rounds, time.Duration(length)*time.Second)
				fmt.Fprintf(&table, "%-4s %8d %s\n", word, clients, summary(got))
			}
			s.cluster.WaitSettled("after the load")
		})
	}
	t.Logf("pgbench simple-update, ANY 1 of 2 standbys, goal of the median %.2f; busy and idle: one core's share of our processes on all"+
		" nodes, while ours and while theirs is measured\n%s", throughputGoal, table.String())
}

func startComparison(t *testing.T, tls bool) *comparison {
	t.Helper()
	tc := harness.StartCluster(t, harness.Options{
		Args: sameSettings,
		Env:  map[string]string{"PGQUORUM_REPLICATION_TLS": map[bool]string{true: "on", false: "off"}[tls]},
	})
	tc.Ledger.Stop()
	_, tag, _ := strings.Cut(harness.Image(), ":")
	s := &comparison{cluster: tc, ours: tc.ContainerOf(tc.PrimaryNode())}
	s.theirs = startPlainCluster(t, plainSetup{image: harness.OfficialImage(t, tag), tls: tls, args: slices.Concat(sameSettings, ourSettings)})[0]
	ctx := harness.Deadline(t, 2*time.Minute)
	hz, err := s.ours.Exec(ctx, "getconf", "CLK_TCK")
	tc.Must(err)
	s.hz = hz.Stdout
	var output []string
	for _, c := range []docker.Container{s.ours, s.theirs} {
		_, err := runPGTool(ctx, c, "pgbench", "-i", "-q", "-s", "10")
		tc.Must(err)
		// TLS of the replication itself, not of the setting alone.
		text, err := runPGTool(ctx, c, "psql", "-XAtqc", `select string_agg(ssl::text, ' ') from pg_stat_replication join pg_stat_ssl using (pid)`)
		tc.Must(err)
		if want := map[bool]string{true: "true true", false: "false false"}[tls]; text != want {
			t.Fatalf("replication uses TLS: %s, want %s", text, want)
		}
		text, err = runPGTool(ctx, c, "psql", "-XAtqc", `select name || '=' || setting from pg_settings where name not in `+mayDiffer+
			` order by 1`)
		tc.Must(err)
		output = append(output, text)
	}
	if d := harness.DiffLines(output[0], output[1]); d != "" {
		t.Fatalf("the settings differ, ours (-) and theirs (+):\n%s", d)
	}
	return s
}

// compare alternates between the two clusters, and in which goes first.
func (s *comparison) compare(t *testing.T, clients, rounds int, length time.Duration) []comparisonRound {
	t.Helper()
	ctx := harness.Deadline(t, 2*warmUp+time.Duration(rounds)*2*(length+10*time.Second)+time.Minute)
	for _, c := range []docker.Container{s.ours, s.theirs} {
		_, err := runPGTool(ctx, c, "psql", "-qc", "checkpoint")
		s.cluster.Must(err)
		_, err = tps(ctx, c, clients, warmUp)
		s.cluster.Must(err)
	}
	var got []comparisonRound
	for i := range rounds {
		var r comparisonRound
		mine := func() {
			var err error
			r.busy = s.cpuDuring(t, func() { r.ours, err = tps(ctx, s.ours, clients, length) })
			s.cluster.Must(err)
		}
		other := func() {
			var err error
			r.idle = s.cpuDuring(t, func() { r.theirs, err = tps(ctx, s.theirs, clients, length) })
			s.cluster.Must(err)
		}
		if i%2 == 0 {
			mine()
			other()
		} else {
			other()
			mine()
		}
		t.Logf("%d clients: ours %.0f, theirs %.0f, ratio %.3f", clients, r.ours, r.theirs, r.ours/r.theirs)
		got = append(got, r)
	}
	return got
}

// cpuDuring is the CPU usage of all pgquorum processes while f runs, in percent of one core.
func (s *comparison) cpuDuring(t *testing.T, f func()) float64 {
	t.Helper()
	ticks := func() int {
		n := 0
		for _, node := range s.cluster.Nodes() {
			n += harness.MeasureFootprint(t, s.cluster.Stack, node).Ticks
		}
		return n
	}
	before, began := ticks(), time.Now()
	f()
	took := time.Since(began)
	percent, err := harness.CpuPercent(ticks()-before, took, s.hz)
	s.cluster.Must(err)
	return percent
}

// tps runs pgbench's simple update for a while, without the time to connect.
func tps(ctx context.Context, c docker.Container, clients int, length time.Duration) (float64, error) {
	text, err := runPGTool(ctx, c, "pgbench", "-n", "-N", "-M", "prepared", "-c", strconv.Itoa(clients), "-j", strconv.Itoa(min(clients, 2)),
		"-T", strconv.Itoa(int(length.Seconds())))
	if err != nil {
		return 0, err
	}
	return parseTPS(text)
}

func summary(list []comparisonRound) string {
	column := func(of func(comparisonRound) float64) []float64 {
		var all []float64
		for _, r := range list {
			all = append(all, of(r))
		}
		slices.Sort(all)
		return all
	}
	mid := stats.Median[float64]
	ratio := column(func(r comparisonRound) float64 { return r.ours / r.theirs })
	return fmt.Sprintf("%7d %11.0f %11.0f %7.3f %7.3f %7.3f %10.1f %10.1f", len(list), mid(column(func(r comparisonRound) float64 { return r.ours })),
		mid(column(func(r comparisonRound) float64 { return r.theirs })), ratio[0], mid(ratio), ratio[len(ratio)-1],
		mid(column(func(r comparisonRound) float64 { return r.busy })), mid(column(func(r comparisonRound) float64 { return r.idle })))
}
