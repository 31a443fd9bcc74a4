// SPDX-License-Identifier: Apache-2.0

package repocheck

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var (
	scenarioRef = regexp.MustCompile("scenarios? ((?:`[a-z0-9-]+`(?:, )?)+)")
	alertEntry  = regexp.MustCompile(`- alert: (\w+)`)
	troubleText = regexp.MustCompile(`trouble\(Act\w+, "([^"]{30})`)
)

// TestFailureModes: each fault of internal/repocheck/testdata/failure-modes.md names a test or a scenario, and these exist.
func TestFailureModes(t *testing.T) {
	c := &contracts{t: t, dirs: map[string][]byte{}}
	rows := tableRows(read(t, "internal/repocheck/testdata/failure-modes.md"))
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

// TestRunbook: docs/runbook.md answers every alert, and all that a node calls trouble.
func TestRunbook(t *testing.T) {
	page := string(read(t, "docs/runbook.md"))
	alerts := alertEntry.FindAllSubmatch(read(t, "compose/monitoring/alerts.yml"), -1)
	troubles := troubleText.FindAllSubmatch(read(t, "cluster/reconcile.go"), -1)
	if len(alerts) < 10 || len(troubles) < 5 {
		t.Fatalf("only %d alerts and %d troubles found", len(alerts), len(troubles))
	}
	for _, m := range alerts {
		if !strings.Contains(page, "\n### "+string(m[1])+"\n") {
			t.Errorf("the alert %s has no heading", m[1])
		}
	}
	for _, m := range troubles {
		if !strings.Contains(page, string(m[1])) {
			t.Errorf("no answer to %q", m[1])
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
