// SPDX-License-Identifier: Apache-2.0

package images

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

// TestWorkflowRunsWhatItPublishes: the release waits for a test of each major version, of Alpine, of an upgrade with
// pgvector, and of the example's ParadeDB.
func TestWorkflowRunsWhatItPublishes(t *testing.T) {
	find := func(path, pattern string) string {
		text, err := os.ReadFile(path)
		found := regexp.MustCompile(pattern).FindSubmatch(text)
		if found == nil {
			t.Fatalf("%s lacks %s (%v)", path, pattern, err)
		}
		return string(found[1])
	}
	const workflow = "../.github/workflows/ci.yml"
	bases := []string{find("../examples/paradedb/compose.yml", `image: (\S+)`), "postgres:16-alpine", "pgvector/pgvector:pg14"}
	for major := range strings.FieldsSeq(find("release", `\$\{MAJORS:-([\d ]+)\}`)) {
		bases = append(bases, "postgres:"+major)
	}
	tested := find(workflow, `(?s)\n  bases:\n(.*?)steps:`)
	for _, base := range bases {
		if !strings.Contains(tested, "- "+base+"\n") {
			t.Errorf("the workflow does not test %s", base)
		}
	}
	steps := find(workflow, `(?s)\n  bases:\n.*?steps:(.*?)\n  release:\n`)
	for _, test := range []string{"TestBases", "TestSameAsPlain"} {
		if !strings.Contains(steps, "make e2e RUN="+test+` BASES="$TESTED"`) {
			t.Errorf("the workflow does not run %s on those images", test)
		}
	}
	if awaited := find(workflow, `(?s)\n  release:\n.*?needs: ([^\n]*)`); !strings.Contains(awaited, "bases") {
		t.Errorf("the release needs only %s", awaited)
	}
}
