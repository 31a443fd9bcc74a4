// SPDX-License-Identifier: Apache-2.0

package main

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/tools/needs"
)

const (
	// The time after which a test counts as hung.
	limit     = 20 * time.Minute
	longLimit = 2 * time.Hour

	// contractBatch tests share a container, since many take less time than its start.
	contractBatch = 6

	sampleSuffix = "-sample" // ends the name of a job that plays only some rows of a matrix

	containerMutantsTest = "TestContainerMutants"
)

func prepareDocker() job { return build("docker", "images/prepare", "docker", "compose") }

// baseImage fetches or makes the base ahead of buildImage, which would otherwise do so itself.
func (p planner) baseImage() []job {
	if p.keepImages {
		return nil
	}
	j := build("base", "images/build", p.base)
	j.load, j.after = oneCPU, []job{prepareDocker()}
	return []job{j}
}

// buildImage returns the builds for a target of the Dockerfile.
func (p planner) buildImage(base, image, target string) []job {
	docker := prepareDocker()
	if p.keepImages {
		return []job{docker}
	}
	j := build(image, "images/product", base, image, p.version, target)
	j.after = []job{docker}
	if p.compileOnHost {
		j.env = []string{"PGQ_COMPILE=host"}
	}
	return []job{j}
}

func (p planner) buildImages() []job {
	return slices.Concat(p.buildImage(p.base, p.image, ""), p.buildImage(p.base, p.gatewayImage, "gateway"))
}

// imageOf names the product's image for a major version.
func (p planner) imageOf(major string) string {
	if p.base == "postgres:"+major {
		return p.image
	}
	repository := p.image
	if i := strings.LastIndex(repository, ":"); i > strings.LastIndex(repository, "/") {
		repository = repository[:i]
	}
	return repository + ":" + major
}

// compile returns the path of the binary that has a test, and its build.
func (p planner) compile(t test) (string, job) {
	name := t.dir + "." + strings.ReplaceAll(string(t.kind), ",", ".") + ".test"
	binary := filepath.Join(p.root, ".cache/tests", name)
	j := build(name, "go", "test", "-c", "-vet=off", "-tags", string(t.kind), "-ldflags=-s -w", "-o", binary)
	j.dir, j.load = t.dir, oneCPU
	if t.kind == contractTest {
		j.env = []string{"GOOS=linux"}
	}
	return binary, j
}

// binaryJob runs tests of one package with a command that starts their binary.
func binaryJob(name string, tests []test, subtests string, timeout time.Duration, command ...string) job {
	j := job{name: name, dir: tests[0].dir, load: waiting, events: true, tests: names(tests)}
	j.command = slices.Concat([]string{"go", "tool", "test2json"}, command,
		[]string{"-test.v=test2json", "-test.paniconexit0", "-test.timeout=" + timeout.String(), "-test.run=" + exactly(j.tests) + subtests})
	if slices.ContainsFunc(tests, func(t test) bool { return t.kind == benchmark || t.has(needs.Alone) }) {
		j.load = alone
	}
	return j
}

// onHost runs a test that drives Docker. Its parallel subtests mostly wait, so their number does not follow the CPUs.
func (p planner) onHost(prefix string, t test, subtests string, timeout time.Duration, flags ...string) job {
	binary, compile := p.compile(t)
	j := binaryJob(prefix+"/"+t.name, []test{t}, subtests, timeout, append([]string{binary, "-test.parallel=3"}, flags...)...)
	j.after = append(p.buildImages(), compile)
	return j
}

func (p planner) containers(tests []test, subtests string, timeoutIfLong time.Duration) []job {
	var jobs []job
	for _, t := range tests {
		timeout := limit
		if !t.inCI() {
			timeout = timeoutIfLong
		}
		j := p.onHost("e2e/"+t.suite(), t, subtests, timeout)
		j.suite = t.suite()
		if p.sample && t.has(needs.Matrix) { // under its own name, so that it does not count as the whole matrix
			j.name, j.env = j.name+sampleSuffix, []string{needs.SampleVariable + "=1"}
		}
		jobs = append(jobs, j)
	}
	// Those that run alone go first: among the others, each would drain the pool.
	slices.SortStableFunc(jobs, func(a, b job) int { return int(a.load - b.load) })
	return jobs
}

func (p planner) benchmarks(tests []test, subtests string) []job {
	var jobs []job
	for _, t := range tests {
		j := p.onHost("bench", t, subtests, 0)
		j.stream = true
		jobs = append(jobs, j)
	}
	return jobs
}

// shortBenchmarks shows that the benchmarks still work.
func (p planner) shortBenchmarks() []job {
	var jobs []job
	for _, t := range p.ofKind(benchmark) {
		jobs = append(jobs, p.onHost("bench", t, "", longLimit, "-test.short"))
	}
	return jobs
}

func (p planner) containerMutants() []job {
	j := goTest("mutants-containers", alone, "-tags", string(benchmark), "-count=1", "-timeout=5h", "-run=^"+containerMutantsTest+"$",
		"./tools/repocheck", "-args", "-mutants=all")
	j.tests, j.after = []string{containerMutantsTest}, p.buildImages()
	return []job{j}
}

func (p planner) contract(tests []test, subtests string, majors []string) []job {
	var jobs []job
	for _, major := range majors {
		for _, dir := range distinct(tests, func(t test) string { return t.dir }) {
			applicable := filter(tests, func(t test) bool { return t.dir == dir && (major != "13" || !t.has(needs.Postgres14)) })
			for batch := range slices.Chunk(applicable, contractBatch) {
				jobs = append(jobs, p.inImage(major, batch, subtests))
			}
		}
	}
	return jobs
}

// inImage runs tests of one package in the product's image, where they find the real programs.
func (p planner) inImage(major string, tests []test, subtests string) job {
	first, image := tests[0], p.imageOf(major)
	name := "contract/" + major + "/" + first.dir + "/" + first.name
	if len(tests) > 1 {
		name += fmt.Sprint("+", len(tests)-1)
	}
	binary, compile := p.compile(first)
	mounted := "/contract/" + first.suite() + ".test"
	j := binaryJob(name, tests, subtests, limit,
		"docker", "run", "--rm", "--network=none", "--user=postgres", "--shm-size=256m", "--tmpfs=/tmp:exec,mode=1777",
		"-v", binary+":"+mounted+":ro", "-v", filepath.Join(p.root, first.dir)+":/src:ro", "-w", "/src",
		"-e", "PGQ_CONTRACT_ROUNDS", "-e", "PGQ_CONTRACT_SEED", "--entrypoint", mounted, image)
	j.after = append(p.buildImage("postgres:"+major, image, ""), compile)
	return j
}
