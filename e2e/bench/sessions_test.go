// SPDX-License-Identifier: Apache-2.0

//go:build e2e && bench

package bench

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/e2e/internal/release"
)

// sessionsCase is a row of TestBenchSessions.
type sessionsCase struct {
	fault    string
	sessions int
	build    string
}

const (
	thisBuild   = "current"
	withSpares  = "spares" // this build, with standing spares
	lastRelease = "release"
)

// TestBenchSessions prints what pools of the sizes in PGQ_BENCH_LOAD notice of a change of primary, beside the last release.
func TestBenchSessions(t *testing.T) {
	var sizes []int
	for word := range strings.FieldsSeq(cmp.Or(os.Getenv("PGQ_BENCH_LOAD"), unlessShort("20 200 1000", "20"))) {
		n, err := strconv.Atoi(word)
		if sizes = append(sizes, n); err != nil || n < 1 {
			t.Fatalf("LOAD has %q, which is no number of sessions", word)
		}
	}
	faults := map[string]harness.Fault{"switchover": harness.SwitchOver, "killed": {Inject: harness.InjectKill(harness.ThePrimary)}}
	clusters := map[string]*harness.Cluster{}
	var cases []sessionsCase
	for fault := range strings.FieldsSeq(cmp.Or(os.Getenv("PGQ_BENCH_FAULT"), "switchover killed")) {
		if faults[fault].Inject == nil {
			t.Fatalf("FAULT has %q, which is neither switchover nor killed", fault)
		}
		for _, n := range sizes {
			for build := range strings.FieldsSeq(cmp.Or(os.Getenv("PGQ_BENCH_SYSTEM"), thisBuild+" "+withSpares+" "+lastRelease)) {
				if cases = append(cases, sessionsCase{fault, n, build}); clusters[build] == nil {
					clusters[build] = startForSessions(t, build, slices.Max(sizes))
				}
			}
		}
	}
	results := map[sessionsCase][]poolOutage{}
	for range harness.Rounds(t, 5) {
		for _, c := range cases {
			o := measurePool(clusters[c.build], c, faults[c.fault])
			results[c] = append(results[c], o)
			t.Logf("%v: %s", c, o)
		}
	}
	t.Log(sessionsReport(cases, results))
}

func startForSessions(t *testing.T, build string, sessions int) *harness.Cluster {
	set := harness.Options{Image: harness.Image(), Args: []string{"-c", fmt.Sprint("max_connections=", sessions*4/3+100)}, Env: map[string]string{"PGQUORUM_LOG_LEVEL": "info"}}
	var tc *harness.Cluster
	switch build {
	case thisBuild, withSpares:
		t.Setenv("PGQUORUM_GATEWAY_SPARES", map[string]string{thisBuild: "off", withSpares: "on"}[build])
		tc = harness.StartIdleCluster(t, set)
	case lastRelease:
		set.Image = harness.ReleasedImage(t, release.Last())
		tc = harness.StartReleasedCluster(t, release.Last(), set, filepath.Join(t.TempDir(), "secrets"))
	default:
		t.Fatalf("SYSTEM has %q, which is none of %s, %s and %s", build, thisBuild, withSpares, lastRelease)
	}
	tc.Ctx = t.Context() // each round has its own limit
	tc.RestartGatewayOn(set.Image)
	tc.MustSQL(tc.PrimaryNode(), "create table paced (session int)")
	return tc
}

func measurePool(tc *harness.Cluster, c sessionsCase, f harness.Fault) poolOutage {
	ctx, cancel := context.WithTimeout(tc.Ctx, 10*time.Minute)
	defer cancel()
	tc.MustSQL(tc.PrimaryNode(), "truncate paced")
	writers := startPacedPool(ctx, tc, 5432, c.sessions, 200, "insert into paced values ($1)")
	readers := startPacedPool(ctx, tc, 5433, 2, 50, "select $1::int")
	tc.Must(cmp.Or(writers.awaitSteady(ctx), readers.awaitSteady(ctx)))
	if c.build == withSpares {
		awaitSpares(tc, c.sessions)
		defer awaitSpares(tc, 0) // their exits would slow the next case down
	}
	began := time.Now()
	heal, err := f.Inject(ctx, tc)
	tc.Must(err)
	tc.Must(cmp.Or(writers.awaitSteady(ctx), readers.awaitSteady(ctx)))
	o, read := writers.stop(began), readers.stop(began)
	o.readGap, o.errors = read.gap, o.errors+read.errors
	stored, err := strconv.Atoi(tc.MustSQL(tc.PrimaryNode(), "select count(*) from paced"))
	if tc.Must(err); stored < len(writers.done) || stored > len(writers.done)+writers.errors {
		tc.T.Fatalf("%d rows are stored after %d commits and %d errors", stored, len(writers.done), writers.errors)
	}
	steps := outageProfile{took: map[string]time.Duration{}}
	steps.add(tc, o.longest)
	if o.steps = steps.means(1); heal != nil {
		tc.Must(heal(ctx))
	}
	tc.AwaitRedundancy()
	return o
}

// awaitSpares waits until each standby has so many spares.
func awaitSpares(tc *harness.Cluster, want int) {
	for _, node := range tc.Standbys(tc.PrimaryNode()) {
		tc.Must(docker.Wait(harness.Deadline(tc.T, 5*time.Minute), "the spares on "+node, func(ctx context.Context) error {
			got, err := tc.SQL(ctx, node, "select count(*)"+harness.FromSpares)
			return cmp.Or(err, harness.ErrorIf(got != strconv.Itoa(want), fmt.Sprintf("%s, want %d", got, want)))
		}))
	}
}

func sessionsReport(cases []sessionsCase, results map[sessionsCase][]poolOutage) string {
	const row = "%-11v %8v %-8v %13v %13v %13v %13v %7v\n"
	text := "medians in ms\n" + fmt.Sprintf(row, "fault", "sessions", "build", "first commit", "longest wait", "back at 90%", "readers' gap", "errors")
	waits := map[sessionsCase]float64{}
	var goals []goal
	for _, c := range cases {
		gap, _ := medianAndMax(results[c], func(o poolOutage) time.Duration { return o.gap })
		wait, _ := medianAndMax(results[c], func(o poolOutage) time.Duration { return o.longest })
		back, _ := medianAndMax(results[c], func(o poolOutage) time.Duration { return o.recovery })
		read, _ := medianAndMax(results[c], func(o poolOutage) time.Duration { return o.readGap })
		failed := 0
		for _, o := range results[c] {
			failed += o.errors
		}
		text += fmt.Sprintf(row, c.fault, c.sessions, c.build, gap, wait, back, read, failed)
		if waits[c] = float64(wait); c == (sessionsCase{"killed", 20, thisBuild}) {
			goals = append(goals, goal{name: "read port's gap at a kill, to the writers' gap", got: float64(read) / float64(gap), bound: 0.1})
		}
	}
	compare := func(to sessionsCase, name string, bound float64) {
		if ours := waits[sessionsCase{to.fault, 200, thisBuild}]; ours > 0 && waits[to] > 0 {
			goals = append(goals, goal{name: to.fault + ", longest wait of 200 sessions, to " + name, got: ours / waits[to], bound: bound})
		}
	}
	compare(sessionsCase{"switchover", 20, thisBuild}, "20", 1.5)
	compare(sessionsCase{"switchover", 200, lastRelease}, lastRelease, 0.15)
	compare(sessionsCase{"killed", 200, lastRelease}, lastRelease, 0.5)
	if few, many := waits[sessionsCase{"killed", 20, withSpares}], waits[sessionsCase{"killed", 200, withSpares}]; few > 0 && many > 0 {
		goals = append(goals, goal{name: "killed, longest wait of 200 sessions with spares, to 20", got: many / few, bound: 2})
	}
	return text + goalTable(goals)
}
