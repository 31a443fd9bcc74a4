// SPDX-License-Identifier: Apache-2.0

package repocheck

import (
	"bytes"
	"regexp"
	"strings"
	"testing"
)

var (
	alertEntry  = regexp.MustCompile(`- alert: (\w+)`)
	problemCode = regexp.MustCompile(`ProblemCode += "(\w+)"|"([a-z0-9_]+)",\s+(?:Severity: +)?(?:cluster\.)?Severity[A-Z]|trouble\(Act\w+, "(\w+)"`)
	problemRow  = regexp.MustCompile("(?m)^\\| `(\\w+)` \\| (?:critical|error|warning)")
)

// TestTroubleshooting: the guide has an entry for every alert.
func TestTroubleshooting(t *testing.T) {
	page := string(read(t, "docs/guides/troubleshooting.md"))
	alerts := alertEntry.FindAllSubmatch(read(t, "compose/monitoring/alerts.yml"), -1)
	if len(alerts) < 10 {
		t.Fatalf("only %d alerts found", len(alerts))
	}
	for _, m := range alerts {
		if !strings.Contains(page, "\n### "+string(m[1])+"\n") {
			t.Errorf("the alert %s has no heading", m[1])
		}
	}
}

// TestProblemCodes: the guide has a row for the code of every problem, and for no other.
func TestProblemCodes(t *testing.T) {
	found := map[string]string{}
	for _, s := range sources(t) {
		if s.test || !bytes.Contains(s.text, []byte("Severity")) && !bytes.Contains(s.text, []byte("ProblemCode")) {
			continue
		}
		for _, m := range problemCode.FindAllSubmatch(s.text, -1) {
			found[string(bytes.Join(m[1:], nil))] = s.path
		}
	}
	for _, m := range problemRow.FindAllSubmatch(read(t, "docs/guides/troubleshooting.md"), -1) {
		if found[string(m[1])] == "" {
			t.Errorf("nothing reports %s, or it has two rows", m[1])
		}
		delete(found, string(m[1]))
	}
	for code, path := range found {
		t.Errorf("%s: %s has no row in docs/guides/troubleshooting.md#problem-codes", path, code)
	}
}
