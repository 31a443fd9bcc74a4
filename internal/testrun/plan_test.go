// SPDX-License-Identifier: Apache-2.0

package main

import (
	"os"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/pgquorum/pgquorum/internal/needs"
)

func source(tags string, functions ...string) *fstest.MapFile {
	return &fstest.MapFile{Data: []byte("//go:build " + tags + "\n\npackage p\nfunc " + strings.Join(functions, "\nfunc "))}
}

func samplePlanner(t *testing.T) planner {
	t.Helper()
	tests, err := discover(fstest.MapFS{
		"suites/backup/a_test.go":  source("e2e", "TestMain() {}", "TestRestore() {}", "TestRestoreAll() { needs.Declare(t, needs.Long) }"),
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
	return planner{tests: tests, options: options{majors: []string{"18", "13"}}}
}

func TestSelection(t *testing.T) {
	for _, c := range []struct{ target, suites, run, want string }{
		{"test", "", "", "TestKept"},
		{"test-slow", "", "", "TestIdle TestRestore TestOld"},
		{"e2e", "", "", "TestIdle TestTasks TestRestore TestRestoreAll TestKept"},
		{"e2e", "backup,nomad", "", "TestTasks TestRestore TestRestoreAll"},
		{"e2e", "", "Restore", "TestRestore TestRestoreAll"},
		{"e2e", "", "TestRestore/sub", "TestRestore"},
		{"e2e", "backups", "", "there is no suite \"backups\"; choose from:\n  backup gateway nomad"},
		{"e2e", "gateway", "Restore", "RUN=Restore matches no test; choose from:\n  TestIdle TestKept"},
		{"e2e", "", "(", "read RUN: error parsing regexp: missing closing ): `(`"},
		{"bench", "", "", "TestBenchStore"},
		{"contract", "", "", "TestOld TestNew TestOld"},
		{"test-all", "backup fuzz", "", "TestRestore TestRestoreAll FuzzParse"},
		{"test-all", "", "TestKept", "TestKept"},
		{"test-all", "", "TestKept/sub", "test-all records whole tests: run a subtest with make e2e or make contract"},
	} {
		p := samplePlanner(t)
		p.suites, p.run = splitList(c.suites), c.run
		jobs, err := p.plan(c.target)
		if c.target == "test-all" {
			jobs, err = selectJobs(p.everything(), p.suites, p.run)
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
		p := planner{options: options{base: defaultBase, image: image}}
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
	jobs := planner{tests: tests}.everything()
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
