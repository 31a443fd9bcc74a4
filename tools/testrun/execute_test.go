// SPDX-License-Identifier: Apache-2.0

package main

import (
	"os"
	"strings"
	"testing"
	"time"
)

// TestEndings: the counts decide whether CI passes, so no kind of failure may go uncounted.
func TestEndings(t *testing.T) {
	p := planner{root: t.TempDir()}
	if err := os.CopyFS(p.root, os.DirFS("testdata")); err != nil {
		t.Fatal(err)
	}
	t.Chdir(p.root)
	binary, compile := p.compile(test{dir: "endings", kind: containerTest})
	if r := execute(t.Context(), p.options, compile); !r.passed() {
		t.Fatal(r.reasons)
	}
	one := func(run string, timeout time.Duration, env ...string) job {
		name, subtests := splitRun(run)
		j := binaryJob("test", []test{{name: name}}, subtests, timeout, binary)
		j.env = env
		return j
	}
	packages := func(args ...string) job {
		j := goTest("test", alone, args...)
		j.dir = "endings"
		return j
	}
	script := func(text string, review func(*result)) job {
		return job{name: "script", command: []string{"sh", "-c", text}, review: review}
	}
	profile := func(covered string) string {
		return `printf 'mode: set\na.go:1.1,2.1 ` + covered + ` 1\na.go:3.1,4.1 5 0\n' >` + coverProfile
	}
	for name, c := range map[string]struct {
		job  job
		want counts
		says string
	}{
		"pass":             {one("TestPass", 0), counts{2, 0, 1}, ""},
		"subtests":         {one("TestPass/a|TestFail", 0), counts{2, 0, 0}, ""},
		"missing":          {one("TestMissing", 0), counts{0, 0, 1}, "TestMissing: no disk"},
		"failure":          {one("TestFail", 0), counts{0, 1, 0}, "wrong answer"},
		"panic":            {one("TestPanic", 0), counts{0, 1, 0}, "out of range"},
		"timeout":          {one("TestHang", 200*time.Millisecond), counts{0, 1, 0}, "timed out"},
		"early exit":       {one("TestExit", 0), counts{0, 1, 0}, "TestExit"},
		"killed":           {one("TestKilled", 0), counts{0, 1, 0}, "TestKilled"},
		"exit code":        {one("TestPass", 0, "FAIL_AFTERWARDS=1"), counts{2, 1, 1}, "exit status"},
		"no such test":     {one("TestGone", 0), counts{0, 1, 0}, "TestGone did not start"},
		"no test ran":      {packages("-run=TestGone"), counts{0, 1, 0}, "no test ran"},
		"compile error":    {packages("-run=TestPass|TestFail", "./..."), counts{2, 2, 1}, "undefined: undeclared"},
		"no program":       {job{name: "check", command: []string{"./absent"}}, counts{0, 1, 0}, "no such file"},
		"hung command":     {job{name: "check", command: []string{"sleep", "60"}, timeout: time.Millisecond}, counts{0, 1, 0}, ""},
		"failed command":   {script("printf finding; exit 1", nil), counts{0, 1, 0}, "finding"},
		"vulnerable":       {script("exit 3", reviewVulnerabilities), counts{0, 1, 0}, ""},
		"no database":      {script("echo offline; exit 1", reviewVulnerabilities), counts{0, 0, 1}, "offline"},
		"small binary":     {script("echo 1000", reviewSize), counts{1, 0, 0}, ""},
		"large binary":     {script("echo 99000000", reviewSize), counts{0, 1, 0}, "99000000 bytes"},
		"enough coverage":  {script(profile("95"), reviewCoverage), counts{1, 0, 0}, ""},
		"lacking coverage": {script(profile("94"), reviewCoverage), counts{1, 1, 0}, "94.9%"},
	} {
		t.Run(name, func(t *testing.T) {
			r := execute(t.Context(), p.options, c.job)
			var summary strings.Builder
			printSummary(&summary, []result{r})
			if r.counts != c.want || !strings.Contains(summary.String(), c.says) {
				t.Errorf("got %v, want %v and %q in:\n%s", r.counts, c.want, c.says, &summary)
			}
			if _, err := os.Stat(r.log); err != nil {
				t.Error(err)
			}
		})
	}
	for _, run := range []string{"TestPass/a", "TestPass/b", "TestPass/typo"} {
		r := execute(t.Context(), p.options, one(run, 0))
		if want := run != "TestPass/typo"; r.subtestRan != want {
			t.Errorf("%s: a subtest ran: %t, want %t", run, r.subtestRan, want)
		}
	}
}
