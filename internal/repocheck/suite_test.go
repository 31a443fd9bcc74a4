// SPDX-License-Identifier: Apache-2.0

package repocheck

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// suiteShell runs a script that has the functions of .ci/suite, in an empty directory.
func suiteShell(t *testing.T, script string, args ...string) (string, error) {
	t.Helper()
	suite, err := filepath.Abs(".ci/suite")
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command("bash", append([]string{"-c", `. "$SUITE"; mkdir -p .cache/suite; ` + script, "bash"}, args...)...)
	cmd.Dir, cmd.Env = t.TempDir(), append(os.Environ(), "SUITE="+suite)
	out, err := cmd.CombinedOutput()
	return strings.TrimSpace(string(out)), err
}

// TestSuiteCounts: the counts decide whether CI passes, so no kind of failure may go uncounted.
func TestSuiteCounts(t *testing.T) {
	for _, c := range []struct{ name, exitCode, line, want string }{
		{"all pass", "0", "DONE 12 tests in 1.2s", "12 0 0"},
		{"failures and skips", "1", "DONE 12 tests, 2 skipped, 3 failures in 1.2s", "7 3 2"},
		{"a failure with exit code 0", "0", "DONE 2 tests, 1 failure in 1.2s", "1 1 0"},
		{"a package does not compile", "1", "DONE 5 tests, 1 error in 1.2s", "5 1 0"},
		{"no test ran", "0", "DONE 0 tests in 0.1s", "0 1 0"},
		{"gotestsum did not run", "127", "", "0 1 0"},
	} {
		if got, err := suiteShell(t, `tally "$1" "$2"; echo $passed $failed $skipped`, c.exitCode, c.line); got != c.want {
			t.Errorf("%s: passed, failed and skipped are %q (%v), want %q", c.name, got, err, c.want)
		}
	}
}

// TestSuiteInParallel: a command that fails makes the run fail, and the others still run.
func TestSuiteInParallel(t *testing.T) {
	out, err := suiteShell(t, `printf '%s\n' 'echo a' 'false' 'echo b' 'echo c' | in_parallel 2`)
	if got := slices.Sorted(strings.FieldsSeq(out)); err == nil || !slices.Equal(got[len(got)-3:], []string{"a", "b", "c"}) {
		t.Errorf("it prints %q and ends with %v", out, err)
	}
}

// TestSuiteNamesTests: a test that the suite names and that is gone would pass by not running.
func TestSuiteNamesTests(t *testing.T) {
	out, err := suiteShell(t, `echo "$failover_test" "${untimed_tests[@]}" "${long_contract_tests[@]}" "${unemulated_tests[@]}"`)
	if err != nil {
		t.Fatal(err, out)
	}
	var source strings.Builder
	for _, text := range texts(t) {
		source.WriteString(text)
	}
	for name := range strings.FieldsSeq(out) {
		if !strings.Contains(source.String(), "\nfunc "+name+"(") {
			t.Errorf(".ci/suite names %s, which does not exist", name)
		}
	}
}
