// SPDX-License-Identifier: Apache-2.0

package repocheck

import (
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/internal/manual"
)

// TestCodeBlocksAreTested: every shell block has an id, and every id is unique and named by a test.
func TestCodeBlocksAreTested(t *testing.T) {
	var tests strings.Builder
	for path, text := range texts(t) {
		if strings.HasSuffix(path, "_test.go") {
			tests.WriteString(text)
		}
	}
	pageOf := map[string]string{}
	for _, b := range manual.Blocks(t) {
		switch {
		case b.ID == "" && b.Language == "sh":
			t.Errorf("%s:%d: give this block an id and a test, or mark it as console", b.Page, b.Line)
		case b.ID == "":
		case pageOf[b.ID] != "":
			t.Errorf("%s:%d: %s has the id %s too", b.Page, b.Line, pageOf[b.ID], b.ID)
		case !strings.Contains(tests.String(), strconv.Quote(b.ID)):
			t.Errorf("%s:%d: no test uses the block %s", b.Page, b.Line, b.ID)
		}
		pageOf[b.ID] = b.Page
	}
}

var generatedPart = regexp.MustCompile(`(?s)<!-- generated.*?<!-- /generated -->`)

// TestManualLength keeps the manual short enough to be read. Generated tables do not count.
func TestManualLength(t *testing.T) {
	words := map[string]int{}
	for path, text := range texts(t) {
		n := len(strings.Fields(generatedPart.ReplaceAllString(text, "")))
		switch {
		case filepath.Ext(path) != ".md", path == "docs/internals/rules.md":
		case path == "README.md":
			words["README"] += n
		case strings.HasPrefix(path, "docs/internals/"), path == "CONTRIBUTING.md":
			words["internals"] += n
		case strings.HasPrefix(path, "docs/"):
			words["user pages"] += n
		}
	}
	t.Log(words)
	for part, limit := range map[string]int{"README": 720, "user pages": 24_000, "internals": 19_000} {
		if words[part] == 0 || words[part] > limit {
			t.Errorf("%s: %d words, want at most %d", part, words[part], limit)
		}
	}
}
