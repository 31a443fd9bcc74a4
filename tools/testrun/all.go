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
var parameter = regexp.MustCompile(`^PGQ_(ROUNDS|SAMPLE|MAJORS|BASES|(BENCH|CHAOS|CONTRACT)_\w+)=.`)

// A checklist has the jobs of a target whose results are recorded.
type checklist struct {
	target string
	jobs   []job
}

// runRecorded continues `make release-check` or `make test-all`.
func runRecorded(ctx context.Context, p planner, plan func(planner) checklist) error {
	if p.keepImages || p.base != defaultBase {
		return errors.New("this target builds its own images: leave out BUILD, BASE and PG")
	}
	if set := filter(os.Environ(), parameter.MatchString); len(set) > 0 {
		return fmt.Errorf("this target runs every test with its defaults: leave out %s", set[0])
	}
	// A build in another checkout must not replace the images whose results are recorded here.
	repository := fmt.Sprintf("pgquorum-test-%08x", crc32.ChecksumIEEE([]byte(p.root)))
	p.image, p.gatewayImage = repository+":"+defaultMajor, repository+":gateway"
	return resume(ctx, os.Stdout, p.options, plan(p))
}

// resume runs those of the selected jobs that have not yet passed.
func resume(ctx context.Context, w io.Writer, o options, all checklist) error {
	jobs, err := selectJobs(all.jobs, o.suites, o.run)
	if err != nil {
		return err
	}
	rec, unrecorded := openRecord(ctx, o.since)
	if unrecorded != nil && o.since != "" { // or hours of tests would run again
		return unrecorded
	}
	earlier, open := rec.split(jobs)
	if unrecorded != nil {
		fmt.Fprintf(w, "Results are not recorded: %v.\n", unrecorded)
	} else if len(earlier) > 0 {
		fmt.Fprintf(w, "%d of these %d jobs have passed already, according to %s.\n", len(earlier), len(jobs), recordDir)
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

// verify fails unless every job has passed on the working tree's commit, or on one from since on.
func verify(ctx context.Context, w io.Writer, since string, all checklist) error {
	rec, err := openRecord(ctx, since)
	if err != nil {
		return fmt.Errorf("a release needs a commit that has passed make %s: %w", all.target, err)
	}
	fmt.Fprint(w, rec.describe(all))
	if _, open := rec.split(all.jobs); len(open) > 0 {
		return fmt.Errorf("a release needs a complete pass; make %s runs what is missing", all.target)
	}
	return nil
}
