// SPDX-License-Identifier: Apache-2.0

package main

import (
	"cmp"
	"fmt"
	"hash/crc32"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/tools/needs"
)

// No gate runs every test, so a test could stay broken for years. The repository therefore has the last pass of each test
// that CI leaves out, and the release check adds the Nightly tests that have waited longest.
//
// Only a run records a pass: each ends with a check value, which a line that was typed in or changed lacks. That guards
// against a slip, and not against fraud.

const (
	passesFile    = "tools/testrun/passes.txt"
	passesHeading = "# The last pass of each test that CI leaves out: its name, the day, the commit and a check value. Only `make passes` writes a pass.\n"
	neverPassed   = "never"

	// stalestPerRelease is how many Nightly tests a release check takes in.
	stalestPerRelease = 10
)

// A pass is a test's last success. The zero value means that none is known.
type pass struct {
	day    string // as in 2027-01-04, so that days sort as text
	commit string
}

// passes are by test.key.
type passes map[string]pass

// key names a test in the whole repository.
func (t test) key() string { return t.dir + "." + t.name }

// leftOutOfCI returns the tests that have a line in passesFile. Benchmarks have none: they prove no behaviour.
func leftOutOfCI(tests []test) []test {
	return filter(tests, func(t test) bool {
		return (t.kind == containerTest || t.kind == contractTest) && !t.inCI()
	})
}

// line is how passesFile has a test's pass.
func (p pass) line(key string) string {
	if p == (pass{}) {
		return key + " " + neverPassed
	}
	text := key + " " + p.day + " " + p.commit
	return fmt.Sprintf("%s %08x", text, crc32.ChecksumIEEE([]byte(text)))
}

func readPasses(root string) (passes, error) {
	text, err := os.ReadFile(filepath.Join(root, passesFile))
	if err != nil {
		return nil, err
	}
	return parsePasses(string(text))
}

// parsePasses refuses a pass that format has not written.
func parsePasses(text string) (passes, error) {
	all := passes{}
	for line := range strings.Lines(text) {
		fields := strings.Fields(line)
		if len(fields) == 0 || strings.HasPrefix(line, "#") {
			continue
		}
		key, p := fields[0], pass{}
		if len(fields) >= 3 {
			p = pass{day: fields[1], commit: fields[2]}
		}
		if strings.Join(fields, " ") != p.line(key) {
			return nil, fmt.Errorf("%s has a line that no run has recorded, %q: change it to %q, run the test with make test-all, and then run make passes",
				passesFile, strings.TrimSpace(line), pass{}.line(key))
		}
		all[key] = p
	}
	return all, nil
}

// stalest returns the n Nightly container tests whose last pass is the oldest. It depends only on files of the commit, so
// a release check that is resumed has the same jobs.
func (all passes) stalest(tests []test, n int) []test {
	nightly := filter(tests, func(t test) bool { return t.kind == containerTest && t.nightly() })
	slices.SortFunc(nightly, func(a, b test) int {
		return cmp.Or(cmp.Compare(all[a.key()].day, all[b.key()].day), cmp.Compare(a.key(), b.key()))
	})
	return nightly[:min(n, len(nightly))]
}

// with returns the passes with those among the results added. A test counts for a commit only if it has passed there in
// every job that it was tried in, as on each version of PostgreSQL. A sample of a matrix counts for no whole one.
func (all passes) with(tests []test, results []result) passes {
	results = slices.SortedFunc(slices.Values(results), byStart)
	updated := maps.Clone(all)
	for _, t := range leftOutOfCI(tests) {
		own := filter(results, func(r result) bool { return r.ran(t) })
		for _, commit := range distinct(own, func(r result) string { return r.commit }) {
			lastAttempts := map[string]result{}
			var ended time.Time
			for _, r := range filter(own, func(r result) bool { return r.commit == commit }) {
				lastAttempts[r.Job] = r
				ended = r.Ended
			}
			failed := slices.ContainsFunc(slices.Collect(maps.Values(lastAttempts)), func(r result) bool { return !r.passed() })
			day := ended.UTC().Format(time.DateOnly)
			if !failed && day >= updated[t.key()].day {
				updated[t.key()] = pass{day: day, commit: fmt.Sprintf("%.8s", commit)}
			}
		}
	}
	return updated
}

// ran reports whether a result is that of a job which has run the whole of a test.
func (r result) ran(t test) bool {
	if t.kind == containerTest {
		isSample := t.has(needs.Matrix) && strings.HasSuffix(r.Job, sampleSuffix)
		return strings.HasPrefix(r.Job, "e2e/"+t.suite()+"/") && slices.Contains(r.Tests, t.name) && !isSample
	}
	return stageOf(r.Job) == "contract" && strings.Contains(r.Job, "/"+t.dir+"/") && slices.Contains(r.Tests, t.name)
}

// format has a line for each of the tests, and none for a test that is gone.
func (all passes) format(tests []test) string {
	var lines []string
	for _, t := range leftOutOfCI(tests) {
		lines = append(lines, all[t.key()].line(t.key())+"\n")
	}
	slices.Sort(lines)
	return passesHeading + strings.Join(lines, "")
}

// updatePasses is `make passes`: it adds the results that this checkout has recorded to passesFile.
func updatePasses(w io.Writer, p planner) error {
	commits, _ := os.ReadDir(recordDir) // there may be no results yet
	var results []result
	for _, commit := range commits {
		found, err := readResults(commit.Name())
		if err != nil {
			return err
		}
		results = append(results, found...)
	}
	updated := p.passes.with(p.tests, results)
	long := leftOutOfCI(p.tests)
	never := filter(long, func(t test) bool { return updated[t.key()] == pass{} })
	fmt.Fprintf(w, "%d of the %d tests that CI leaves out have no pass in %s.\n", len(never), len(long), passesFile)
	return os.WriteFile(filepath.Join(p.root, passesFile), []byte(updated.format(p.tests)), 0o644)
}
