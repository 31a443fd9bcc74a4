// SPDX-License-Identifier: Apache-2.0

package repocheck

import (
	"strconv"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/tools/manual"
)

// TestCodeBlocksAreTested: every shell block has an id, and every id is unique and named by a test.
func TestCodeBlocksAreTested(t *testing.T) {
	var tests strings.Builder
	for path, text := range texts(t) {
		if strings.HasSuffix(path, "_test.go") || strings.HasPrefix(path, "e2e/internal/harness/") {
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
