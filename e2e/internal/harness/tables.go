// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package harness

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// MarkedTable returns the cells, without the header, of the table that follows the comment <!-- id=ID --> on a page in
// docs/.
func MarkedTable(t *testing.T, page, id string) (rows [][]string) {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("docs", page))
	if err != nil {
		t.Fatal(err)
	}
	_, table, _ := strings.Cut(string(text), "<!-- id="+id+" -->\n")
	for line := range strings.Lines(table) {
		if !strings.HasPrefix(line, "|") {
			break
		}
		rows = append(rows, strings.Split(strings.Trim(line, "| \n"), " | "))
	}
	if len(rows) <= 2 {
		t.Fatalf("docs/%s has no table with id=%s", page, id)
	}
	return rows[2:]
}
