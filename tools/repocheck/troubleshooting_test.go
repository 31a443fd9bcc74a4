// SPDX-License-Identifier: Apache-2.0

package repocheck

import (
	"bytes"
	"regexp"
	"testing"
)

var (
	problemCode = regexp.MustCompile(`ProblemCode += "(\w+)"|"([a-z0-9_]+)",\s+(?:Severity: +)?(?:cluster\.)?Severity[A-Z]|trouble\(Act\w+, "(\w+)"`)
	problemRow  = regexp.MustCompile("(?m)^\\| `(\\w+)` \\| (?:critical|error|warning)")
)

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
