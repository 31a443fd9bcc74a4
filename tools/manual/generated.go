// SPDX-License-Identifier: Apache-2.0

package manual

import (
	"os"
	"strings"
	"testing"
)

// The marks around a generated section of a page.
const (
	generatedBegin = "<!-- generated -->\n\n"
	generatedEnd   = "\n<!-- /generated -->"
)

// Table checks a generated table of the page at path, or with rewrite replaces it. It is found by its header row.
func Table(t testing.TB, path, table string, rewrite bool) {
	t.Helper()
	page, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	header, _, _ := strings.Cut(table, "\n")
	before, rest, begins := strings.Cut(string(page), generatedBegin+header)
	old, after, ends := strings.Cut(rest, generatedEnd)
	switch {
	case !begins || !ends:
		t.Fatalf("%s has no generated table that begins with %q", path, header)
	case header+old == table:
	case !rewrite:
		t.Errorf("%s is out of date: run %s with -rewrite", path, t.Name())
	default:
		if err := os.WriteFile(path, []byte(before+generatedBegin+table+generatedEnd+after), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}
