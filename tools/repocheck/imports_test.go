// SPDX-License-Identifier: Apache-2.0

package repocheck

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const architecture = "docs/internals/architecture.md"

// folderRow matches a row of the page's table of folders: the folder, its job, and what it may import.
var folderRow = regexp.MustCompile("(?m)^\\|`(\\w+)`\\|[^|]+\\|([\\w` ]*)\\|$")

// A folder is a top folder of the product.
type folder struct {
	name      string
	mayImport []string // besides internal and its own subfolders
}

// folders returns the rows of the table, from the top down.
func folders(t *testing.T) []folder {
	t.Helper()
	page, err := os.ReadFile(architecture)
	if err != nil {
		t.Fatal(err)
	}
	var all []folder
	for _, row := range folderRow.FindAllStringSubmatch(string(page), -1) {
		all = append(all, folder{name: row[1], mayImport: strings.Fields(strings.ReplaceAll(row[2], "`", ""))})
	}
	return all
}

func TestImportDirection(t *testing.T) {
	table := folders(t)
	for _, s := range sources(t) {
		if s.test || under(s.dir, testsOnly...) {
			continue
		}
		row := slices.IndexFunc(table, func(f folder) bool { return under(s.dir, f.name) })
		if row < 0 {
			t.Errorf("%s: its folder has no row in %s", s.path, architecture)
			continue
		}
		allowed := append([]string{"internal", table[row].name}, table[row].mayImport...)
		for _, path := range s.imports() {
			to, isOurs := strings.CutPrefix(path, module+"/")
			if isOurs && (under(to, testsOnly...) || !under(to, allowed...)) {
				t.Errorf("%s may not import %s: see %s", s.path, to, architecture)
			}
		}
	}
}

// TestNoImportRunsUpward keeps the table free of cycles between folders, which Go refuses only between packages.
func TestNoImportRunsUpward(t *testing.T) {
	table := folders(t)
	for i, f := range table {
		for _, name := range f.mayImport {
			if !slices.ContainsFunc(table[i+1:], func(lower folder) bool { return lower.name == name }) {
				t.Errorf("%s: %s may import %s, which is not below it", architecture, f.name, name)
			}
		}
	}
}
