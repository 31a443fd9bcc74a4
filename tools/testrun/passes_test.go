// SPDX-License-Identifier: Apache-2.0

package main

import (
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/tools/needs"
)

func TestPassesAreUpdated(t *testing.T) {
	const passed, failed = 0, 1
	attempt := func(day int, commit, job, test string, failures int) result {
		at := time.Date(2027, 1, day, 0, 0, 0, 0, time.UTC)
		return result{Job: job, Tests: []string{test}, Failed: failures, Began: at, Ended: at, commit: commit}
	}
	before := passes{
		"suites/image.TestOdd":  {"2027-01-02", "aaaa"},
		"nomad.TestTasks":       {"2027-01-05", "bbbb"},
		"suites/image.TestGone": {"2027-01-01", "aaaa"},
	}
	tests := samplePlanner(t).tests
	got := before.with(tests, []result{
		attempt(3, "cccc", "e2e/image/TestOdd", "TestOdd", failed),
		attempt(4, "cccc", "e2e/image/TestOdd", "TestOdd", passed),
		attempt(6, "dddd", "e2e/image/TestOdd", "TestOdd", failed),
		attempt(3, "cccc", "e2e/nomad/TestTasks", "TestTasks", passed),
		attempt(3, "cccc", "e2e/backup/TestRestoreAll-sample", "TestRestoreAll", passed),
		attempt(3, "cccc", "contract/15/pg/TestOld+1", "TestNew", failed),
		attempt(4, "cccc", "contract/18/pg/TestOld+1", "TestNew", passed),
	}).format(tests)
	const want = passesHeading + `nomad.TestTasks 2027-01-05 bbbb f2233ad2
pg.TestNew never
suites/backup.TestRestoreAll never
suites/image.TestOdd 2027-01-04 cccc d89cf7be
`
	if got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
}

func TestOnlyARunRecordsAPass(t *testing.T) {
	if _, err := readPasses("../.."); err != nil {
		t.Error(err)
	}
	recorded := pass{"2027-01-05", "bbbb"}
	line := recorded.line("nomad.TestTasks")
	all, err := parsePasses(passesHeading + line + "\npg.TestNew never\n")
	if err != nil || all["nomad.TestTasks"] != recorded || all["pg.TestNew"] != (pass{}) {
		t.Errorf("got %v (%v)", all, err)
	}
	for what, typed := range map[string]string{
		"no check value": "nomad.TestTasks 2027-01-05 bbbb",
		"only a day":     "nomad.TestTasks 2027-01-05",
		"another test":   strings.Replace(line, "TestTasks", "TestOther", 1),
		"another day":    strings.Replace(line, "01-05", "01-06", 1),
		"another commit": strings.Replace(line, "bbbb", "cccc", 1),
	} {
		if _, err := parsePasses(typed); err == nil || !strings.Contains(err.Error(), typed) {
			t.Errorf("a line with %s: %v", what, err)
		}
	}
}

func TestStalestComeFirst(t *testing.T) {
	tests := samplePlanner(t).tests
	for want, all := range map[string]passes{
		"TestOdd":   {"nomad.TestTasks": {day: "2027-01-05"}},
		"TestTasks": {"nomad.TestTasks": {day: "2026-12-31"}, "suites/image.TestOdd": {day: "2027-01-01"}},
	} {
		if got := names(all.stalest(tests, 1)); !slices.Equal(got, []string{want}) {
			t.Errorf("with %v, the stalest is %v, want %s", all, got, want)
		}
	}
}

// TestEveryReleaseChecks keeps the tests of access control, and of the ways in which pgquorum is deployed, out of the rotation.
func TestEveryReleaseChecks(t *testing.T) {
	tests, err := discover(os.DirFS("../.."))
	if err != nil {
		t.Fatal(err)
	}
	always := names(filter(tests, func(t test) bool { return !t.has(needs.Nightly) }))
	for _, name := range []string{
		"TestGatewayHBA", "TestNewSecret", "TestReloadSecrets", "TestReloadOtherSecrets", "TestAnswersAfterRestore",
		"TestOfficial", "TestParadeDB", "TestSwarm",
	} {
		if !slices.Contains(always, name) {
			t.Errorf("make release-check does not always run %s", name)
		}
	}
}
