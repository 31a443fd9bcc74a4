// SPDX-License-Identifier: Apache-2.0

package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/tools/needs"
)

const (
	modulePrefix = "github.com/pgquorum/pgquorum/"
	tailLines    = 20
	// keptMessages is how many of a failed test's last messages the summary shows.
	keptMessages = 6
)

// essential matches the first line of a test's message, but not the logs of containers below it, and the cause of a crash.
var essential = regexp.MustCompile(`^\s*\S+\.go:\d+: |^(panic|fatal error): |^WARNING: DATA RACE`)

// An event is a line of `go test -json`.
type event struct{ Action, Package, Test, Output string }

func (e event) subject() string {
	return strings.TrimSpace(strings.TrimPrefix(e.Package, modulePrefix) + " " + e.Test)
}

// A tally counts the events in a job's output, and passes the output on as plain text.
type tally struct {
	text    io.Writer
	partial []byte
	result  result

	messages       map[string][]string // by subject
	missing        map[string]string   // the reason, by subject
	running        map[string]string   // the package, by subject
	saidPass       map[string]bool     // by subject
	started        map[string]bool     // by name of test
	failedPackages map[string]bool
	nothingMatched bool
}

func newTally(text io.Writer) *tally {
	return &tally{
		text: text, messages: map[string][]string{}, missing: map[string]string{}, running: map[string]string{},
		saidPass: map[string]bool{}, started: map[string]bool{}, failedPackages: map[string]bool{},
	}
}

func (t *tally) Write(p []byte) (int, error) {
	t.partial = append(t.partial, p...)
	end := bytes.LastIndexByte(t.partial, '\n') + 1
	for line := range bytes.Lines(t.partial[:end]) {
		t.read(line)
	}
	t.partial = t.partial[end:]
	return len(p), nil
}

func (t *tally) read(line []byte) {
	var e event
	if json.Unmarshal(line, &e) != nil || e.Action == "" {
		e = event{Output: string(line)}
	}
	switch {
	case e.Output != "":
		t.output(e)
	case e.Action == "run":
		t.running[e.subject()], t.started[e.Test] = e.Package, true
		t.result.subtestRan = t.result.subtestRan || strings.Contains(e.Test, "/")
	case e.Test != "":
		t.testEvent(e)
	case e.Action == "fail" && e.Package != "": // a single binary has no package, and is judged by its exit code
		t.failUnfinished(e.Package)
		if !t.failedPackages[e.Package] {
			t.fail(e.Package, e.subject(), "failed outside its tests")
		}
	}
}

func (t *tally) output(e event) {
	fmt.Fprint(t.text, e.Output)
	line := strings.TrimRight(e.Output, "\n")
	if line == "" {
		return
	}
	t.result.tail = last(append(t.result.tail, line), tailLines)
	switch {
	case e.Action == "build-output":
		t.result.reasons = append(t.result.reasons, line)
	case strings.HasPrefix(strings.TrimSpace(line), "--- PASS: "):
		t.saidPass[e.subject()] = true
	case line == "testing: warning: no tests to run":
		t.nothingMatched = true
	case essential.MatchString(line):
		t.messages[e.subject()] = last(append(t.messages[e.subject()], "  "+strings.TrimSpace(line)), keptMessages)
		if _, why, found := strings.Cut(line, ": "+needs.MissingMarker); found {
			t.missing[e.subject()] = why
		}
	}
}

func (t *tally) testEvent(e event) {
	switch e.Action {
	case "pass":
		if !t.saidPass[e.subject()] { // test2json also passes a test that ends its process with code 0
			return
		}
		t.result.Passed++
	case "skip":
		t.result.Skipped++
		if why, found := t.missing[e.subject()]; found {
			t.result.NotRun = append(t.result.NotRun, e.subject()+": "+why)
		}
	case "fail":
		t.fail(e.Package, e.subject(), "failed")
	default:
		return
	}
	delete(t.running, e.subject())
	delete(t.messages, e.subject())
}

func (t *tally) fail(pkg, subject, how string) {
	t.failedPackages[pkg] = true
	t.result.fail(append([]string{subject + " " + how}, t.messages[subject]...)...)
}

// failUnfinished counts the tests that a timeout or a crash left without a result.
func (t *tally) failUnfinished(pkg string) {
	for _, subject := range slices.Sorted(maps.Keys(t.running)) {
		if t.running[subject] == pkg {
			t.fail(pkg, subject, "did not finish")
			delete(t.running, subject)
		}
	}
}

// finish returns the result of a job whose process ended with err.
func (t *tally) finish(j job, err error) result {
	t.read(t.partial)
	for _, pkg := range t.running {
		t.failUnfinished(pkg)
	}
	r := t.result
	r.Job, r.subtestRan = j.name, r.subtestRan && !t.nothingMatched
	if err != nil && r.Failed == 0 {
		r.fail(slices.Concat(r.tail, []string{err.Error()})...)
		return r
	}
	for _, name := range j.tests {
		if !t.started[name] {
			r.fail(name + " did not start")
		}
	}
	switch {
	case j.events && r.counts == counts{}:
		r.fail("no test ran")
	case !j.events && stageOf(j.name) != buildStage:
		r.Passed++
	}
	return r
}

func last(lines []string, n int) []string { return lines[max(0, len(lines)-n):] }
