// SPDX-License-Identifier: Apache-2.0

//go:build e2e && bench

package bench

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/e2e/internal/stats"
)

// TestBenchScrub prints what a scrub of PGQ_BENCH_MB takes beside pg_checksums, and what it costs commits.
func TestBenchScrub(t *testing.T) {
	var goals []goal
	for mb := range strings.FieldsSeq(cmp.Or(os.Getenv("PGQ_BENCH_MB"), unlessShort("1000 10000", "200"))) {
		t.Run(mb, func(t *testing.T) {
			b := scrubBench{t, harness.Deadline(t, time.Hour), []string{"-v", harness.NewVolume(t) + ":/var/lib/postgresql"}}
			b.fill(mb)
			var ratios []float64
			for range harness.Rounds(t, 3) {
				theirs := b.checksumSeconds()
				ours, kB := b.scrubSeconds()
				t.Logf("pg_checksums %.1f s, scrub %.1f s with %d MB resident", theirs, ours, kB>>10)
				ratios = append(ratios, ours/theirs)
			}
			goals = append(goals, goal{name: mb + " MB: unthrottled scrub, to pg_checksums", got: stats.Median(ratios), bound: 1.5},
				goal{name: mb + " MB: commits during the default scrub, to without", got: b.commitRatio(), bound: 0.97, atLeast: true})
		})
	}
	t.Logf("goals\n%s", goalTable(goals))
}

// scrubBench is the volume of a cluster of one node.
type scrubBench struct {
	t     *testing.T
	ctx   context.Context
	mount []string
}

func (b scrubBench) must(err error) {
	if b.t.Helper(); err != nil {
		b.t.Fatal(err)
	}
}

func (b scrubBench) start(env ...string) docker.Container {
	return harness.StartServer(b.t, docker.Options{Env: env, Flags: append(harness.MemberFlags("pg1", "pg1", b.mount...), "-e", "POSTGRES_PASSWORD="+harness.Password)})
}

func (b scrubBench) stop(node docker.Container) {
	_, err := docker.Command(b.ctx, "stop", "-t", "300", node.ID)
	b.must(err)
}

// fill writes one row to a page, which takes little WAL. A page's checksum costs the same whatever it holds.
func (b scrubBench) fill(mb string) {
	node := b.start()
	defer b.stop(node)
	_, err := runPGTool(b.ctx, node, "psql", "-v", "ON_ERROR_STOP=1", "-c", "create table filler with (fillfactor = 10, autovacuum_enabled = off) as "+
		"select repeat(md5(i::text), 14) from generate_series(1, 128 * "+mb+") i", "-c", "checkpoint")
	b.must(err)
	_, err = runPGTool(b.ctx, node, "pgbench", "-i", "-q")
	b.must(err)
}

// timed has bash print the seconds of a command, so that Docker's own time does not count.
func timed(command string) string {
	return "TIMEFORMAT=%R; { time " + command + " >&3 2>&3; } 3>&2 2>&1"
}

func (b scrubBench) seconds(res docker.Result) float64 {
	b.must(harness.ErrorIf(res.Code != 0, res.Stderr))
	s, err := strconv.ParseFloat(strings.TrimSpace(res.Stdout), 64)
	b.must(err)
	return s
}

// checksumSeconds evicts the data from the page cache first, because a scrub reads the disk too.
func (b scrubBench) checksumSeconds() float64 {
	const evict = `find "$PGDATA"/{base,global} -type f -size +0 -exec dd if={} iflag=nocache count=0 status=none \; && `
	return b.seconds(harness.RunContainer(b.t, b.mount, "bash", "-c", evict+timed("pg_checksums --check")))
}

// scrubSeconds also returns the most memory that the scrub's process was seen with.
func (b scrubBench) scrubSeconds() (seconds float64, kB int) {
	node := b.start("PGQUORUM_SCRUB_RATE=0")
	defer b.stop(node)
	res, err := node.Exec(b.ctx, "pgquorum", "verify") // this one competes with the node's work after its start
	b.must(err)
	done := make(chan error)
	go func() {
		var err error
		res, err = node.Exec(b.ctx, "bash", "-c", timed("pgquorum verify"))
		done <- err
	}()
	for sample := time.Tick(250 * time.Millisecond); ; {
		select {
		case err := <-done:
			b.must(err)
			return b.seconds(res), kB
		case <-sample:
			rss, _, _, _ := harness.ReadProcessUsage(strconv.Itoa(b.scrubPID(node))) // zero if there is none
			kB = max(kB, rss)
		}
	}
}

func (b scrubBench) scrubPID(node docker.Container) int {
	all, err := node.Processes()
	b.must(err)
	for _, p := range all {
		if line, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", p.Pid)); strings.HasSuffix(string(line), "\x00scrub\x00") {
			return p.Pid
		}
	}
	return 0
}

// commitRatio suspends the scrub in every other turn of one pgbench, and returns the geometric mean of the pairs.
func (b scrubBench) commitRatio() float64 {
	node := b.start("PGQUORUM_SCRUB=1s")
	_, err := docker.Command(b.ctx, "exec", "-d", node.ID, "pgbench", "-U", "postgres", "-n", "-N", "-M", "prepared", "-c", "8", "-T", "3600", "postgres")
	b.must(err)
	conn, err := harness.Connect(b.ctx, node)
	b.must(err)
	defer conn.Close(b.ctx)
	commits := func() (n float64) {
		b.must(conn.QueryRow(b.ctx, "select pg_snapshot_xmax(pg_current_snapshot())::text::float8").Scan(&n))
		return n
	}
	idle := commits()
	b.must(docker.Wait(b.ctx, "pgbench to warm up", func(context.Context) error { return harness.ErrorIf(commits() < idle+5000, "too few commits") }))
	var pairs, sum, squares float64
	for order := [2]unix.Signal{unix.SIGSTOP, unix.SIGCONT}; int(pairs) < unlessShort(80, 4); order[0], order[1] = order[1], order[0] {
		var pid int
		b.must(docker.Wait(b.ctx, "a scrub", func(context.Context) error {
			pid = b.scrubPID(node)
			return harness.ErrorIf(pid == 0, "it has no process")
		}))
		rate := map[unix.Signal]float64{}
		for _, signal := range order {
			_ = unix.Kill(pid, signal) // checked below
			before, began := commits(), time.Now()
			<-time.After(400 * time.Millisecond)
			rate[signal] = max(1, commits()-before) / time.Since(began).Seconds()
		}
		if unix.Kill(pid, unix.SIGCONT) == nil { // otherwise another process has taken over in this pair
			r := math.Log(rate[unix.SIGCONT] / rate[unix.SIGSTOP])
			pairs, sum, squares = pairs+1, sum+r, squares+r*r
		}
	}
	mean := sum / pairs
	b.t.Logf("commits: %.3f, with a standard error of %.3f", math.Exp(mean), math.Sqrt((squares/pairs-mean*mean)/pairs))
	return math.Exp(mean)
}
