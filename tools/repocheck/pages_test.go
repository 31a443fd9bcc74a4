// SPDX-License-Identifier: Apache-2.0

package repocheck

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var scenarioRef = regexp.MustCompile("scenarios? ((?:`[a-z0-9-]+`(?:, )?)+)")

// TestFailureModes: each fault of tools/repocheck/testdata/failure-modes.md names a test or a scenario, and these exist.
func TestFailureModes(t *testing.T) {
	c := &contracts{t: t, dirs: map[string][]byte{}}
	rows := tableRows(read(t, "tools/repocheck/testdata/failure-modes.md"))
	for _, row := range rows[1:] {
		proof, found := row[len(row)-1], 0
		for _, m := range testRef.FindAllStringSubmatch(proof, -1) {
			found++
			if !strings.Contains(string(c.source(m[1])), "\nfunc "+m[2]+"(") {
				t.Errorf("%s: there is no %s in %s", row[0], m[2], m[1])
			}
		}
		for _, m := range scenarioRef.FindAllStringSubmatch(proof, -1) {
			for name := range strings.SplitSeq(m[1], ", ") {
				found++
				if _, err := os.Stat(filepath.Join("e2e/scenarios", strings.Trim(name, "`")+".txt")); err != nil {
					t.Errorf("%s: %v", row[0], err)
				}
			}
		}
		if found == 0 {
			t.Errorf("%s: no test shows it", row[0])
		}
	}
}

func read(t *testing.T, file string) []byte {
	t.Helper()
	b, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	return b
}
