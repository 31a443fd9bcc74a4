// SPDX-License-Identifier: Apache-2.0

package main

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"time"
)

// maxReasons is how many lines the summary shows of one failed job.
const maxReasons = 40

func (r result) verdict() string {
	switch {
	case r.blocked:
		return "BLOCKED"
	case r.Failed > 0:
		return "FAIL"
	case len(r.NotRun) > 0 && r.Passed > 0:
		return "PARTIAL"
	case len(r.NotRun) > 0:
		return "NOT RUN"
	case r.Passed == 0 && r.Skipped > 0:
		return "skipped"
	}
	return "ok"
}

func printResult(w io.Writer, r result, done, all int) {
	line := fmt.Sprintf("[%*d/%d] %-7s %4.0f s  %s  %s", len(fmt.Sprint(all)), done, all, r.verdict(), r.Ended.Sub(r.Began).Seconds(), r.Job, r.note)
	fmt.Fprintln(w, strings.TrimSpace(line))
}

func printSummary(w io.Writer, results []result) {
	for _, r := range filter(results, func(r result) bool { return r.Failed > 0 && !r.blocked }) {
		fmt.Fprintf(w, "\nFAIL %s\n", r.Job)
		for _, line := range r.reasons[:min(len(r.reasons), maxReasons)] {
			fmt.Fprintf(w, "  %.500s\n", line)
		}
		if r.log != "" {
			fmt.Fprintf(w, "  seed %d; the whole output is in %s\n", r.Seed, r.log)
		}
	}
	if blocked := filter(results, func(r result) bool { return r.blocked }); len(blocked) > 0 {
		fmt.Fprintf(w, "\nJobs that count as failed because a build failed: %d\n", len(blocked))
	}
	for _, r := range filter(results, func(r result) bool { return len(r.NotRun) > 0 }) {
		fmt.Fprintf(w, "\nNOT RUN in %s\n  %s\n", r.Job, strings.Join(r.NotRun, "\n  "))
	}
	fmt.Fprintln(w)
	for _, stage := range distinct(results, func(r result) string { return stageOf(r.Job) }) {
		own := filter(results, func(r result) bool { return stageOf(r.Job) == stage })
		sum := total(own)
		fmt.Fprintf(w, "%-18s %5.0f s %6d passed %3d failed\n", stage, busyTime(own).Seconds(), sum.Passed, sum.Failed)
	}
	fmt.Fprintf(w, "%-18s %5.0f s\n", "total", busyTime(results).Seconds())
}

// busyTime is how long at least one of the jobs was running.
func busyTime(results []result) time.Duration {
	var busy time.Duration
	var until time.Time
	for _, r := range slices.SortedFunc(slices.Values(results), byStart) {
		if r.Began.After(until) {
			until = r.Began
		}
		if r.Ended.After(until) {
			busy += r.Ended.Sub(until)
			until = r.Ended
		}
	}
	return busy
}

func byStart(a, b result) int { return a.Began.Compare(b.Began) }
