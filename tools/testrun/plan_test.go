// SPDX-License-Identifier: Apache-2.0

package main

import (
	"os"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/pgquorum/pgquorum/tools/needs"
)

func source(tags string, functions ...string) *fstest.MapFile {
	return &fstest.MapFile{Data: []byte("//go:build " + tags + "\n\npackage p\nfunc " + strings.Join(functions, "\nfunc "))}
}

func samplePlanner(t *testing.T) planner {
	t.Helper()
	tests, err := discover(fstest.MapFS{
		"suites/backup/a_test.go":  source("e2e", "TestMain() {}", "TestRestore() {}", "TestRestoreAll() { needs.Declare(t, needs.Long, needs.Matrix) }"),
		"suites/image/a_test.go":   source("e2e", "TestOdd() { needs.Declare(t, needs.Nightly) }"),
		"suites/gateway/a_test.go": source("e2e", "TestKept() { needs.Declare(t, needs.Smoke) }", "TestIdle() { needs.Declare(t, needs.Alone) }"),
		"bench/a_test.go":          source("e2e && bench", "TestBenchStore() {}", "Testimony() {}"),
		"pg/a_test.go":             source("contract", "TestOld() {}", "TestNew() { needs.Declare(t, needs.Long, needs.Postgres14) }"),
		"pg/b_test.go":             source("!contract", "FuzzParse() {}"),
		"pg/testdata/a_test.go":    source("e2e", "TestFixture() {}"),
		"nomad/go.mod":             {},
		"nomad/a_test.go":          source("e2e", "TestTasks() {}"),
	})
	if err != nil {
		t.Fatal(err)
	}
	return planner{tests: tests, majors: []string{"18", "13"}}
}

func TestSelection(t *testing.T) {
	for _, c := range []struct{ target, suites, run, want string }{
		{"test", "", "", "TestKept"},
		{"test-slow", "", "", "TestIdle TestRestore TestOld"},
		{"e2e", "", "", "TestIdle TestTasks TestRestore TestRestoreAll TestKept TestOdd"},
		{"e2e", "backup,nomad", "", "TestTasks TestRestore TestRestoreAll"},
		{"e2e", "", "Restore", "TestRestore TestRestoreAll"},
		{"e2e", "", "TestRestore/sub", "TestRestore"},
		{"e2e", "backups", "", "there is no suite \"backups\"; choose from:\n  backup gateway image nomad"},
		{"e2e", "gateway", "Restore", "RUN=Restore matches no test; choose from:\n  TestIdle TestKept"},
		{"e2e", "", "(", "read RUN: error parsing regexp: missing closing ): `(`"},
		{"bench", "", "", "TestBenchStore"},
		{"contract", "", "", "TestOld TestNew TestOld"},
		{"release-check", "", "", "TestIdle TestRestore TestRestoreAll TestKept TestTasks TestOdd TestOld TestNew TestOld TestNew"},
		{"test-all", "image nomad", "", "TestTasks TestOdd"},
		{"test-all", "backup fuzz", "", "TestRestore TestRestoreAll FuzzParse"},
		{"test-all", "", "TestKept", "TestKept"},
		{"test-all", "", "TestKept/sub", "this target records whole tests: run a subtest with make e2e or make contract"},
	} {
		p := samplePlanner(t)
		p.suites, p.run = splitList(c.suites), c.run
		jobs, err := p.plan(c.target)
		for _, all := range []checklist{p.releaseCheck(), p.everything()} {
			if c.target == all.target {
				jobs, err = selectJobs(all.jobs, p.suites, p.run)
			}
		}
		var got []string
		if err != nil {
			got = append(got, err.Error())
		}
		for _, j := range jobs {
			got = append(got, j.tests...)
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s SUITE=%s RUN=%s: got %q, want %q", c.target, c.suites, c.run, got, c.want)
		}
	}
}

func TestReleaseCheckHasTheStagesOfCI(t *testing.T) {
	p := samplePlanner(t)
	stages := func(jobs []job) []string {
		return slices.Sorted(slices.Values(distinct(withBuilds(jobs), func(j job) string { return stageOf(j.name) })))
	}
	quick, _ := p.plan("test")
	lint, _ := p.plan("lint")
	slow, _ := p.plan("test-slow")
	if got, want := stages(p.releaseCheck().jobs), stages(slices.Concat(quick, lint, slow)); !slices.Equal(got, want) {
		t.Errorf("the stages are %v, want %v", got, want)
	}
}

func TestBaseImageIsMadeBesideTheUnitTests(t *testing.T) {
	p := samplePlanner(t)
	quick, _ := p.plan("test")
	queue := withBuilds(quick)
	base, unit := queue[1], queue[2]
	if base.name != "build/base" || unit.name != "unit/packages" {
		t.Fatalf("make test begins with %s and %s", base.name, unit.name)
	}
	twoCPUs := pool{size: map[load]int{alone: 1, oneCPU: 2}}
	if !twoCPUs.admits(unit, map[string]load{base.name: base.load}) {
		t.Errorf("%s waits for %s", unit.name, base.name)
	}
}

// TestWhoCompilesTheImage: only `make test` takes the shortcut, so CI and a release still build the whole Dockerfile.
func TestWhoCompilesTheImage(t *testing.T) {
	p := samplePlanner(t)
	quick, _ := p.plan("test")
	slow, _ := p.plan("test-slow")
	for _, c := range []struct {
		target string
		jobs   []job
		onHost bool
	}{{"test", quick, true}, {"test-slow", slow, false}, {"release-check", p.releaseCheck().jobs, false}} {
		builds := filter(withBuilds(c.jobs), func(j job) bool { return j.command[0] == "images/product" })
		if len(builds) == 0 {
			t.Errorf("make %s builds no image", c.target)
		}
		for _, b := range builds {
			if slices.Contains(b.env, "PGQ_COMPILE=host") != c.onHost {
				t.Errorf("in make %s, %s has the variables %v", c.target, b.name, b.env)
			}
		}
	}
}

func TestSampleIsNotTheWholeMatrix(t *testing.T) {
	p := samplePlanner(t)
	sample, _ := selectJobs(p.releaseCheck().jobs, nil, "TestRestoreAll")
	whole, _ := selectJobs(p.everything().jobs, nil, "TestRestoreAll")
	if sample[0].name == whole[0].name {
		t.Errorf("both are recorded as %s", whole[0].name)
	}
	if !slices.Equal(sample[0].env, []string{"PGQ_SAMPLE=1"}) || len(whole[0].env) > 0 {
		t.Errorf("the sample has the variables %v, and the whole matrix %v", sample[0].env, whole[0].env)
	}
}

func TestConcurrentPackages(t *testing.T) {
	file := func(text string) *fstest.MapFile {
		return &fstest.MapFile{Data: []byte("package p; " + strings.ReplaceAll(text, "./", modulePath))}
	}
	got, err := concurrentPackages(fstest.MapFS{
		"entrypoint/a.go": file(`import ("./pure"; "./timer"); func f() { go f() }`),
		"entrypoint/b.go": file(`func g() { go g() }`),
		"pure/a.go":       file(`import ("./timer"; "./group"; "./locked")`),
		"pure/a_test.go":  file(`import "./harness"; func f() { go f() }`),
		"timer/a.go":      file(`func f() { time.AfterFunc(1, f) }`),
		"group/a.go":      file(`func f() { wg.Go(f) }`),
		"locked/a.go":     file(`var mu sync.Mutex`),
		"harness/a.go":    file(`func f() { go f() }`),
	})
	if want := []string{"./entrypoint", "./timer", "./group", "./locked"}; err != nil || !slices.Equal(got, want) {
		t.Errorf("got %v (%v), want %v", got, err, want)
	}
}

func TestDiscoverRefusesWhatItWouldMisread(t *testing.T) {
	for want, file := range map[string]*fstest.MapFile{
		"no target would run": source("nightly", "TestA() {}"),
		"first statement":     source("e2e", "TestA() { t.Parallel(); needs.Declare(t, needs.Long) }"),
		"only constants":      source("e2e", "TestA() { needs.Declare(t, mine...) }"),
	} {
		if _, err := discover(fstest.MapFS{"a_test.go": file}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error with %q", err, want)
		}
	}
}

func TestImageOf(t *testing.T) {
	for image, want := range map[string]string{"pgquorum:18": "pgquorum:15", "mine": "mine:15", "host:5000/pg": "host:5000/pg:15"} {
		p := planner{base: defaultBase, image: image}
		if own, other := p.imageOf(defaultMajor), p.imageOf("15"); own != image || other != want {
			t.Errorf("got %s and %s, want %s and %s", own, other, image, want)
		}
	}
}

// TestNothingIsLeftOut checks the plan of `make test-all` for this repository.
func TestNothingIsLeftOut(t *testing.T) {
	tests, err := discover(os.DirFS("../.."))
	if err != nil {
		t.Fatal(err)
	}
	if !slices.ContainsFunc(tests, func(t test) bool { return t.kind == containerTest && t.has(needs.Smoke) }) {
		t.Error("make test has no container test: none declares needs.Smoke")
	}
	jobs := planner{tests: tests}.everything().jobs
	if unique := distinct(jobs, func(j job) string { return j.name }); len(unique) != len(jobs) {
		t.Errorf("%d jobs have %d names, so some would share a result", len(jobs), len(unique))
	}
	for _, test := range tests {
		if !slices.ContainsFunc(jobs, func(j job) bool {
			if test.kind == unitTest {
				return slices.Contains(j.command, "./"+test.dir) || j.name == "unit/"+test.module
			}
			return slices.Contains(j.tests, test.name)
		}) {
			t.Errorf("no job runs %s of %s", test.name, test.dir)
		}
	}
}
