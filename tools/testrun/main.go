// SPDX-License-Identifier: Apache-2.0

// Command testrun is what the Makefile's test targets call, from the top of the repository.
//
// It finds the tests (discover.go), turns a target into jobs (plan.go), runs them in a pool (pool.go), counts what they
// report (events.go) and prints it (report.go). For `make release-check` and `make test-all` it also keeps the results
// by commit (all.go), from which `make passes` takes the last pass of each long test (passes.go).
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// options are what the user chose, and where things are on this machine.
type options struct {
	suites, majors []string
	run            string
	jobs, seeds    int
	seed           uint64
	fuzzTime       string
	since          string // the oldest commit whose recorded results count; empty: only those of HEAD

	base, version       string
	image, gatewayImage string
	keepImages          bool

	root, tools string // absolute directories
}

// errReported ends a run whose report has said what is wrong.
var errReported = errors.New("tests did not pass")

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	err := run(ctx)
	stop()
	if err == nil {
		return
	}
	if !errors.Is(err, errReported) {
		fmt.Fprintln(os.Stderr, "testrun:", err)
	}
	os.Exit(1)
}

func run(ctx context.Context) error {
	o, err := readOptions()
	if err != nil {
		return err
	}
	tests, err := discover(os.DirFS(o.root))
	if err != nil {
		return err
	}
	concurrent, err := concurrentPackages(os.DirFS(o.root))
	if err != nil {
		return err
	}
	passes, err := readPasses(o.root)
	if err != nil {
		return err
	}
	p := planner{options: o, tests: tests, passes: passes, concurrent: concurrent}
	switch target := flag.Arg(0); target {
	case "release-check":
		return runRecorded(ctx, p, planner.releaseCheck)
	case "test-all":
		return runRecorded(ctx, p, planner.everything)
	case "verify":
		return verify(ctx, os.Stdout, p.since, p.releaseCheck())
	case "passes":
		return updatePasses(os.Stdout, p)
	case "parts":
		fmt.Println(strings.Join(parts(p.everything().jobs), "\n"))
		return nil
	default:
		return runTarget(ctx, p, target)
	}
}

func runTarget(ctx context.Context, p planner, target string) error {
	// A fixed seed keeps an unrelated edit from making CI fail.
	if slices.Contains([]string{"unit", "test", "test-slow"}, target) {
		p.seed = cmp.Or(p.seed, 1)
	}
	p.seed = cmp.Or(p.seed, freshSeed())
	jobs, err := p.plan(target)
	if err != nil {
		return err
	}
	results := runJobs(ctx, os.Stdout, p.options, jobs, func(result) {})
	if _, subtests := splitRun(p.run); subtests != "" && total(results).Failed == 0 && !anySubtestRan(results) {
		results = append(results, failure("selection", "RUN="+p.run+" matches no subtest"))
	}
	printSummary(os.Stdout, results)
	fmt.Println(total(results))
	if total(results).Failed > 0 {
		return errReported
	}
	return nil
}

func freshSeed() uint64 { return uint64(time.Now().Unix()) }

func readOptions() (options, error) {
	o := options{
		image:        cmp.Or(os.Getenv("PGQUORUM_IMAGE"), "pgquorum:"+defaultMajor),
		gatewayImage: cmp.Or(os.Getenv("PGQUORUM_GATEWAY_IMAGE"), "pgquorum-gateway"),
	}
	suites := flag.String("suite", "", "only these suites")
	majors := flag.String("pg", "15 17 18", "the major versions of the target contract")
	flag.StringVar(&o.run, "run", "", "only the test of this name, or those that match this pattern")
	flag.IntVar(&o.jobs, "jobs", runtime.NumCPU(), "JOBS: how many container and contract tests run at once")
	flag.IntVar(&o.seeds, "seeds", 500, "how many seeds the simulation runs")
	flag.StringVar(&o.fuzzTime, "fuzztime", "5s", "how long each fuzz target runs")
	flag.StringVar(&o.base, "base", defaultBase, "the base of $PGQUORUM_IMAGE")
	flag.StringVar(&o.version, "version", "", "the version that the images report")
	flag.StringVar(&o.since, "since", "", "also count the recorded results of this commit and later ones")
	flag.BoolVar(&o.keepImages, "keep-images", false, "use the images as they are")
	flag.Parse()
	o.suites, o.majors = splitList(*suites), splitList(*majors)
	if flag.NArg() != 1 {
		return o, errors.New("usage: testrun [OPTION...] TARGET; see make help")
	}
	if o.jobs < 1 {
		return o, fmt.Errorf("JOBS is %d: it must be at least 1", o.jobs)
	}
	var err error
	if o.seed, err = strconv.ParseUint(cmp.Or(os.Getenv("PGQ_SEED"), "0"), 10, 64); err != nil {
		return o, fmt.Errorf("read the seed: %w", err)
	}
	if o.root, err = os.Getwd(); err != nil {
		return o, err
	}
	cache, err := os.UserCacheDir()
	if err != nil { // a user without a home
		cache = filepath.Join(o.root, ".cache")
	}
	o.tools = filepath.Join(cache, "pgquorum", "bin")
	return o, nil
}

func splitList(list string) []string { return strings.Fields(strings.ReplaceAll(list, ",", " ")) }
