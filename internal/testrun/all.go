// SPDX-License-Identifier: Apache-2.0

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"regexp"
	"slices"
)

// parameter matches the variables that change how much a test does.
var parameter = regexp.MustCompile(`^PGQ_(ROUNDS|MAJORS|BASES|(BENCH|CHAOS|CONTRACT)_\w+)=.`)

// runAll is one sitting of `make test-all`.
func runAll(ctx context.Context, p planner) error {
	if p.keepImages || p.base != defaultBase {
		return errors.New("test-all builds its own images: leave out BUILD, BASE and PG")
	}
	if set := filter(os.Environ(), parameter.MatchString); len(set) > 0 {
		return fmt.Errorf("test-all runs every test with its defaults: leave out %s", set[0])
	}
	// A build in another checkout must not replace the images whose results are recorded here.
	repository := fmt.Sprintf("pgquorum-test-%08x", crc32.ChecksumIEEE([]byte(p.root)))
	p.image, p.gatewayImage = repository+":"+defaultMajor, repository+":gateway"
	return resume(ctx, os.Stdout, p.options, p.everything())
}

// resume runs those of the selected jobs that have not yet passed on this commit.
func resume(ctx context.Context, w io.Writer, o options, all []job) error {
	jobs, err := selectJobs(all, o.suites, o.run)
	if err != nil {
		return err
	}
	rec, unrecorded := openRecord(ctx)
	earlier, open := rec.split(jobs)
	if unrecorded != nil {
		fmt.Fprintf(w, "Results are not recorded: %v.\n", unrecorded)
	} else if len(earlier) > 0 {
		fmt.Fprintf(w, "%d of these %d jobs have passed already, according to %s/%s.\n", len(earlier), len(jobs), recordDir, rec.commit)
	}
	o.seed = cmp.Or(o.seed, rec.seed(), freshSeed())
	results := runJobs(ctx, w, o, open, func(r result) {
		if unrecorded != nil { // for good: an image may hold a change that has been undone since
			return
		}
		if unrecorded = rec.add(ctx, r); unrecorded != nil {
			fmt.Fprintf(w, "Results are no longer recorded: %v.\n", unrecorded)
		}
	})
	printSummary(w, results)
	if rec.commit != "" {
		fmt.Fprint(w, "\n", rec.describe(all))
	}
	if unrecorded != nil {
		fmt.Fprintf(w, "Results went unrecorded: %v.\n", unrecorded)
	}
	fmt.Fprintln(w, total(slices.Concat(earlier, results)))
	if slices.ContainsFunc(results, func(r result) bool { return !r.passed() }) {
		return errReported
	}
	return nil
}

// verify fails unless every job has passed on the working tree's commit.
func verify(ctx context.Context, w io.Writer, all []job) error {
	rec, err := openRecord(ctx)
	if err != nil {
		return fmt.Errorf("a release needs a commit that has passed make test-all: %w", err)
	}
	fmt.Fprint(w, rec.describe(all))
	if _, open := rec.split(all); len(open) > 0 {
		return errors.New("a release needs a complete pass; make test-all runs what is missing")
	}
	return nil
}
