// SPDX-License-Identifier: Apache-2.0

package main

import (
	"io"
	"os"
	"os/exec"
	"strings"
	"testing"
)

const commitAll = "git add -A && git -c user.name=Test -c user.email=test@example.com commit -q --allow-empty -m change"

func shell(t *testing.T, script string) string {
	t.Helper()
	out, err := exec.Command("sh", "-c", script).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return string(out)
}

func enterNewRepository(t *testing.T) {
	t.Helper()
	for _, name := range []string{"GIT_DIR", "GIT_WORK_TREE", "GIT_INDEX_FILE"} { // in a hook, they name the real repository
		t.Setenv(name, "")
		os.Unsetenv(name)
	}
	t.Setenv("GIT_CONFIG_GLOBAL", os.DevNull)
	t.Chdir(t.TempDir())
	shell(t, "git init -q && echo .cache >.gitignore && "+commitAll)
}

func shellJob(name, script string) job { return job{name: name, command: []string{"sh", "-c", script}} }

func wantVerdict(t *testing.T, jobs []job, complete bool, says string) {
	t.Helper()
	var out strings.Builder
	if err := verify(t.Context(), &out, "", checklist{jobs: jobs}); (err == nil) != complete || !strings.Contains(out.String(), says) {
		t.Fatalf("verify returns %v, want complete=%t and %q in:\n%s", err, complete, says, &out)
	}
}

func TestResume(t *testing.T) {
	enterNewRepository(t)
	jobs := []job{shellJob("a", "echo a $PGQ_SEED >>.cache/ran"), shellJob("b", "echo b $PGQ_SEED >>.cache/ran; test -e .cache/mended")}
	sitting := func(o options, passes bool) {
		t.Helper()
		if err := resume(t.Context(), io.Discard, o, checklist{jobs: jobs}); (err == nil) != passes {
			t.Fatalf("the sitting ends with %v, want passes=%t", err, passes)
		}
	}
	sitting(options{seed: 7, suites: []string{"a"}}, true)
	wantVerdict(t, jobs, false, "no result yet: 1 in SUITE=b")
	sitting(options{}, false)
	wantVerdict(t, jobs, false, "failed: b")
	shell(t, "touch .cache/mended")
	sitting(options{}, true)
	wantVerdict(t, jobs, true, "passed only after a failure: b")
	if got, want := shell(t, "cat .cache/ran"), "a 7\nb 7\nb 7\n"; got != want {
		t.Errorf("jobs and seeds are %q, want %q", got, want)
	}
	shell(t, "touch new")
	wantVerdict(t, jobs, false, "")
	shell(t, commitAll)
	wantVerdict(t, jobs, false, "passed 0 of the 2")
}

func TestNotRunIsNoPass(t *testing.T) {
	enterNewRepository(t)
	jobs := []job{shellJob("check", "echo offline; false")}
	jobs[0].review = reviewVulnerabilities
	if resume(t.Context(), io.Discard, options{}, checklist{jobs: jobs}) == nil {
		t.Error("the sitting passes")
	}
	wantVerdict(t, jobs, false, "not run: check: offline")
}

func TestOtherSourceEarnsNoCredit(t *testing.T) {
	for name, c := range map[string]struct{ before, first, second string }{
		"dirty at the start": {"touch new", "rm new", "true"},
		"dirty for a while":  {"true", "touch new", "rm new"},
		"another commit":     {"true", commitAll, "git checkout -q HEAD~"},
	} {
		t.Run(name, func(t *testing.T) {
			enterNewRepository(t)
			shell(t, c.before)
			jobs := []job{shellJob("a", c.first), shellJob("b", c.second)}
			if err := resume(t.Context(), io.Discard, options{}, checklist{jobs: jobs}); err != nil {
				t.Fatal(err)
			}
			wantVerdict(t, jobs, false, "passed 0 of the 2")
		})
	}
}

func TestPassOnSeveralCommits(t *testing.T) {
	enterNewRepository(t)
	all := checklist{jobs: []job{shellJob("a", "echo a >>.cache/ran"), shellJob("b", "echo b >>.cache/ran; test -e fix")}}
	if resume(t.Context(), io.Discard, options{}, all) == nil {
		t.Fatal("it passes without the fix")
	}
	shell(t, "git tag first && touch fix && "+commitAll)
	var out strings.Builder
	if err := resume(t.Context(), &out, options{since: "first"}, all); err != nil || !strings.Contains(out.String(), "passed on the earlier commit") {
		t.Fatalf("after the fix: %v\n%s", err, &out)
	}
	if got, want := shell(t, "cat .cache/ran"), "a\nb\nb\n"; got != want {
		t.Errorf("the jobs that ran are %q, want %q", got, want)
	}
	check := func(when, since string, complete bool) {
		t.Helper()
		if err := verify(t.Context(), io.Discard, since, all); (err == nil) != complete {
			t.Errorf("%s: verify returns %v, want complete=%t", when, err, complete)
		}
	}
	check("with both commits", "first", true)
	check("without SINCE", "", false)
	check("with an unknown commit", "frist", false)

	all.jobs[0].tests = []string{"TestNew"}
	check("with a new test in a job", "first", false)

	all.jobs = all.jobs[1:]
	shell(t, "git tag fixed && git checkout -q first && "+commitAll)
	check("on a branch without the fix", "first", false)
	check("with a commit of another branch", "fixed", false)
}
