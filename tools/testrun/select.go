// SPDX-License-Identifier: Apache-2.0

package main

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// splitRun divides RUN into the pattern for top-level tests and a suffix for -test.run that selects their subtests.
func splitRun(run string) (pattern, subtests string) {
	pattern, rest, _ := strings.Cut(run, "/")
	if rest == "" {
		return pattern, ""
	}
	// Without parentheses, go test would take what follows a | for another top-level test.
	return pattern, "/(" + strings.ReplaceAll(rest, "/", ")/(") + ")"
}

func anySubtestRan(results []result) bool {
	return slices.ContainsFunc(results, func(r result) bool { return r.subtestRan || len(r.NotRun) > 0 })
}

func exactly(names []string) string { return "^(" + strings.Join(names, "|") + ")$" }

func selectTests(tests []test, suites []string, pattern string) ([]test, error) {
	if err := checkSuites(suites, distinct(tests, test.suite)); err != nil {
		return nil, err
	}
	tests = filter(tests, func(t test) bool { return len(suites) == 0 || slices.Contains(suites, t.suite()) })
	wanted, err := matching(names(tests), pattern)
	return filter(tests, func(t test) bool { return slices.Contains(wanted, t.name) }), err
}

// selectJobs narrows a checklist. Jobs stay whole, so that a recorded pass always means the same.
func selectJobs(jobs []job, suites []string, pattern string) ([]job, error) {
	if strings.Contains(pattern, "/") {
		return nil, errors.New("this target records whole tests: run a subtest with make e2e or make contract")
	}
	if err := checkSuites(suites, parts(jobs)); err != nil {
		return nil, err
	}
	jobs = filter(jobs, func(j job) bool { return len(suites) == 0 || slices.Contains(suites, j.part()) })
	if pattern == "" {
		return jobs, nil
	}
	var choices []string
	for _, j := range jobs {
		choices = append(choices, j.tests...)
	}
	wanted, err := matching(choices, pattern)
	return filter(jobs, func(j job) bool {
		return slices.ContainsFunc(j.tests, func(name string) bool { return slices.Contains(wanted, name) })
	}), err
}

// part is the value of SUITE that selects a job of a checklist.
func (j job) part() string { return cmp.Or(j.suite, stageOf(j.name)) }

func parts(jobs []job) []string { return distinct(jobs, job.part) }

func checkSuites(suites, choices []string) error {
	for _, suite := range suites {
		if !slices.Contains(choices, suite) {
			return fmt.Errorf("there is no suite %q; choose from:%s", suite, wrap(choices))
		}
	}
	return nil
}

// matching prefers a test's exact name, so that TestOfficial does not also start the much longer TestOfficialSetups.
func matching(choices []string, pattern string) ([]string, error) {
	if slices.Contains(choices, pattern) {
		return []string{pattern}, nil
	}
	re, err := regexp.Compile(pattern)
	if err != nil {
		return nil, fmt.Errorf("read RUN: %w", err)
	}
	found := filter(choices, re.MatchString)
	if len(found) == 0 {
		return nil, fmt.Errorf("RUN=%s matches no test; choose from:%s", pattern, wrap(choices))
	}
	return found, nil
}

// wrap sorts words into indented lines, and begins with a line break.
func wrap(words []string) string {
	const width = 100
	var text strings.Builder
	column := width
	for _, word := range slices.Compact(slices.Sorted(slices.Values(words))) {
		if column+1+len(word) > width {
			text.WriteString("\n ")
			column = 1
		}
		text.WriteString(" " + word)
		column += 1 + len(word)
	}
	return text.String()
}
