// SPDX-License-Identifier: Apache-2.0

package release

import (
	"os"
	"slices"
	"strings"
	"testing"
)

// TestNewExports: a release freezes every importable name, so none may be added by accident.
func TestNewExports(t *testing.T) {
	t.Parallel()
	const file = "testdata/unreleased.txt"
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	var listed []string
	for line := range strings.Lines(string(text)) {
		if !strings.HasPrefix(line, "#") {
			listed = append(listed, strings.Fields(line)...)
		}
	}
	newest := All()[len(All())-1]
	added, err := Added(t.Context(), recorded(t, newest, ExportsFile), top)
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range added {
		if !slices.Contains(listed, name) {
			t.Errorf("%s is new, and the next release would promise it for ever. Unexport it, move it into an internal/ "+
				"package, or add it to e2e/internal/release/%s", name, file)
		}
	}
	for _, name := range listed {
		if !slices.Contains(added, name) {
			t.Errorf("%s is gone or released: remove it from e2e/internal/release/%s", name, file)
		}
	}
}
