// SPDX-License-Identifier: Apache-2.0

package main

import (
	"fmt"
	"strings"
	"time"
)

// A job is one process with a log of its own.
type job struct {
	name    string // STAGE or STAGE/...; the key of its recorded result
	suite   string // of a container test
	command []string
	dir     string
	env     []string
	load    load
	after   []job // the builds that it needs

	events  bool          // it prints the events of `go test -json`; otherwise it counts as one test
	tests   []string      // those that must report a result, if they are known
	stream  bool          // its output is shown while it runs
	timeout time.Duration // for a command that has no limit of its own
	creates string        // a file whose presence makes the job unnecessary
	review  func(*result) // corrects the result where the exit code does not say it all
}

// A load says what may run beside a job. Different loads never mix, so a compiler cannot starve a cluster into a failover.
type load int

const (
	alone   load = iota
	oneCPU       // one job for each CPU
	waiting      // runs containers: JOBS at once
)

// buildStage has the jobs that only prepare others. They are neither counted as passed nor recorded.
const buildStage = "build"

func stageOf(job string) string {
	stage, _, _ := strings.Cut(job, "/")
	return stage
}

// counts are of tests and subtests.
type counts struct{ Passed, Failed, Skipped int }

func (c counts) String() string {
	return fmt.Sprintf("%d passed, %d failed, %d skipped", c.Passed, c.Failed, c.Skipped)
}

// A result is how a job ended. Its exported fields are recorded.
type result struct {
	Job   string
	Tests []string `json:",omitempty"` // those of the job
	counts
	NotRun       []string `json:",omitempty"` // the skipped tests that lacked something, each with the reason
	Seed         uint64
	Began, Ended time.Time

	commit     string // under which it is recorded
	exitCode   int
	log        string
	note       string   // a figure that the job measured
	tail       []string // the end of the output
	reasons    []string // the essential lines of a failure
	blocked    bool     // a build that it needs failed
	subtestRan bool
}

func (r result) passed() bool { return r.Failed == 0 && len(r.NotRun) == 0 }

func (r *result) fail(reasons ...string) {
	r.Failed++
	r.reasons = append(r.reasons, reasons...)
}

func failure(job, reason string) result {
	r := result{Job: job}
	r.fail(reason)
	return r
}

func total(results []result) counts {
	var sum counts
	for _, r := range results {
		sum.Passed += r.Passed
		sum.Failed += r.Failed
		sum.Skipped += r.Skipped
	}
	return sum
}
