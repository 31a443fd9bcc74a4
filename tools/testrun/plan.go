// SPDX-License-Identifier: Apache-2.0

package main

import (
	"fmt"
	"slices"

	"github.com/pgquorum/pgquorum/tools/needs"
)

const (
	defaultMajor = "18"
	defaultBase  = "postgres:" + defaultMajor
	// allMajors are those of which images/build can make a stand-in. 13 stands for 14.
	allMajors     = "18 17 15 19 13"
	releaseMajors = "18 15"
)

// A planner turns targets into jobs. It runs nothing.
type planner struct {
	options
	tests      []test
	passes     passes
	concurrent []string // the packages for the race detector
	sample     bool     // a matrix plays only the rows that the seed chooses
	// compileOnHost builds the images without the Dockerfile's first stage, which needs minutes to fill a build cache of its own.
	compileOnHost bool
}

func (p planner) plan(target string) ([]job, error) {
	switch target {
	case "test":
		p.compileOnHost = true // the other targets test the whole Dockerfile
		smoke := filter(p.ofKind(containerTest), func(t test) bool { return t.has(needs.Smoke) })
		unit := p.unit("-count=1")
		unit[0].load = oneCPU // it begins with minutes of compiling, while the base image mostly waits for the network and the disk
		return slices.Concat(p.baseImage(), unit, p.fewSeeds(), p.size(), p.containers(smoke, "", longLimit)), nil
	case "test-slow":
		// The contract tests are short, so they fill the pool while the last container tests end.
		return slices.Concat(p.race(), p.simulation(), model(),
			p.containers(filter(p.ofKind(containerTest), inTestSlow), "", longLimit),
			p.contract(filter(p.ofKind(contractTest), inTestSlow), "", []string{defaultMajor})), nil
	case "e2e":
		return p.chosen(containerTest)
	case "bench":
		return p.chosen(benchmark)
	case "contract":
		return p.chosen(contractTest)
	case "unit":
		return p.unit(), nil
	case "unit-arm64":
		return p.arm64(), nil
	case "race":
		return p.race(), nil
	case "lint":
		return slices.Concat(p.lint(), p.vulnerabilities()), nil
	case "workflows":
		return p.workflows(), nil
	case "size":
		return p.size(), nil
	case "sim":
		return p.simulation(), nil
	case "fuzz":
		return p.fuzz(), nil
	case "mutants":
		return mutants(), nil
	case "mutants-containers":
		return p.containerMutants(), nil
	}
	return nil, fmt.Errorf("there is no target %q; see make help", target)
}

// releaseCheck is the plan of `make release-check`, and so what `make release` requires.
func (p planner) releaseCheck() checklist {
	p.sample = true
	always := filter(p.tests, func(t test) bool { return t.kind == unitTest || !t.nightly() })
	p.tests = append(always, p.passes.stalest(p.tests, stalestPerRelease)...)
	return checklist{"release-check", p.behaviour(releaseMajors)}
}

// everything is the plan of `make test-all`.
func (p planner) everything() checklist {
	return checklist{"test-all", slices.Concat(p.workflows(), p.behaviour(allMajors), p.shortBenchmarks(), p.arm64(), p.fuzz(), mutants(), p.containerMutants())}
}

// behaviour has the stages of CI, the quick ones first, but with all container and contract tests of the planner.
func (p planner) behaviour(majors string) []job {
	return slices.Concat(p.lint(), p.vulnerabilities(), p.unit("-count=1"), p.race(), p.fewSeeds(), p.simulation(), model(), p.size(),
		p.containers(p.ofKind(containerTest), "", longLimit), p.contract(p.ofKind(contractTest), "", splitList(majors)))
}

func inTestSlow(t test) bool { return t.inCI() && !t.has(needs.Smoke) }

func (p planner) ofKind(k kind) []test {
	return filter(p.tests, func(t test) bool { return t.kind == k && t.name != containerMutantsTest })
}

// chosen plans the tests that SUITE and RUN select. A Long one has no time limit here, because the user may set its length.
func (p planner) chosen(k kind) ([]job, error) {
	pattern, subtests := splitRun(p.run)
	tests, err := selectTests(p.ofKind(k), p.suites, pattern)
	if err != nil {
		return nil, err
	}
	var jobs []job
	switch k {
	case contractTest:
		jobs = p.contract(tests, subtests, p.majors)
	case benchmark:
		jobs = p.benchmarks(tests, subtests)
	default:
		jobs = p.containers(tests, subtests, 0)
	}
	if len(jobs) == 0 {
		return nil, fmt.Errorf("none of these tests applies to PostgreSQL %v", p.majors)
	}
	if len(jobs) == 1 && len(tests) == 1 {
		jobs[0].stream = true
	}
	return jobs, nil
}

func filter[T any](all []T, keep func(T) bool) []T {
	return slices.DeleteFunc(slices.Clone(all), func(v T) bool { return !keep(v) })
}

// distinct returns the keys of a list, each once, in the list's order.
func distinct[T any](all []T, key func(T) string) []string {
	var keys []string
	for _, v := range all {
		if k := key(v); !slices.Contains(keys, k) {
			keys = append(keys, k)
		}
	}
	return keys
}

func names(tests []test) []string { return distinct(tests, func(t test) string { return t.name }) }
