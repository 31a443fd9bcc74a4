// SPDX-License-Identifier: Apache-2.0

package repocheck

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/tools/manual"
)

var (
	mdLink    = regexp.MustCompile(`\]\(([^)\s]+)\)`)
	mdTitle   = regexp.MustCompile(`(?m)^#+ (.+)$`)
	pageNamed = regexp.MustCompile(`\b(docs/[a-z/-]+\.md)(?:#([a-z0-9_-]+))?`)
	noAnchor  = regexp.MustCompile(`[^\p{L}\p{N} _-]`)

	ruleMade  = regexp.MustCompile(`(?m)(?:\*\*|^#+ )(\d+(?:\.\d+)*(?:\.[a-z])?)\b`)
	ruleCited = regexp.MustCompile(`\bPROTOCOL (\d+(?:\.\d+)*(?:\.[a-z])?)\b|\b(\d+\.\d+(?:\.\d)?\.[a-i])\b`)
	finding   = regexp.MustCompile(`\b(?:S0\.\d+|[EP]\d{1,2})\b`)
)

// texts are the files that people read: Go, Markdown, YAML and the test data that cites rules.
func texts(t *testing.T) map[string]string {
	t.Helper()
	out := map[string]string{}
	err := filepath.WalkDir(".", func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() {
			if path != "." && (strings.HasPrefix(d.Name(), ".") || d.Name() == "bin" || strings.HasPrefix(d.Name(), "tmp")) {
				return fs.SkipDir
			}
			return nil
		}
		if ext := filepath.Ext(path); ext == ".go" || ext == ".md" || ext == ".yml" || ext == ".txt" && strings.HasPrefix(path, self+"/") {
			text, err := os.ReadFile(path)
			out[filepath.ToSlash(path)] = string(text)
			return err
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// TestLinks: every link from one page to another leads to a file, and to a heading if it names one.
func TestLinks(t *testing.T) {
	all := texts(t)
	for page, text := range all {
		if filepath.Ext(page) != ".md" {
			continue
		}
		for _, m := range mdLink.FindAllStringSubmatch(text, -1) {
			if strings.Contains(m[1], ":") {
				continue
			}
			path, anchor, _ := strings.Cut(m[1], "#")
			to := page
			if path != "" {
				to = filepath.ToSlash(filepath.Join(filepath.Dir(page), path))
			}
			if _, err := os.Stat(to); err != nil {
				t.Errorf("%s links to %s, which is not there", page, m[1])
			} else if anchor != "" && !hasHeading(all[to], anchor) {
				t.Errorf("%s links to %s, which has no such heading", page, m[1])
			}
		}
	}
}

// hasHeading reports whether a page has a heading that GitHub gives this anchor, or an explicit anchor of that name.
func hasHeading(page, anchor string) bool {
	for _, m := range mdTitle.FindAllStringSubmatch(page, -1) {
		if strings.ReplaceAll(noAnchor.ReplaceAllString(strings.ToLower(m[1]), ""), " ", "-") == anchor {
			return true
		}
	}
	return strings.Contains(page, `<a id="`+anchor+`">`)
}

// TestPagesNamedInCode: a message, comment or compose file that names a page, or a heading of it, names one that exists.
func TestPagesNamedInCode(t *testing.T) {
	all := texts(t)
	for path, text := range all {
		if filepath.Ext(path) == ".md" {
			continue
		}
		for _, m := range pageNamed.FindAllStringSubmatch(text, -1) {
			if page, ok := all[m[1]]; !ok || m[2] != "" && !hasHeading(page, m[2]) {
				t.Errorf("%s names %s, which does not exist", path, m[0])
			}
		}
	}
}

// TestTransactionStatement: the manual shows the statement that the tests run and the program's messages name.
func TestTransactionStatement(t *testing.T) {
	if block := manual.Block(t, "transaction-id"); !slices.Contains(strings.Split(block, "\n"), cluster.TransactionSQL) {
		t.Errorf("the manual has\n%s\nwant the line %s", block, cluster.TransactionSQL)
	}
}

// TestCitations: every rule of the protocol and every finding about Postgres that a text cites exists.
func TestCitations(t *testing.T) {
	all := texts(t)
	rules, findings := map[string]bool{}, map[string]bool{}
	for _, m := range ruleMade.FindAllStringSubmatch(all["docs/internals/protocol.md"]+"\n"+all["docs/internals/design.md"], -1) {
		rules[m[1]] = true
		rules[strings.TrimSuffix(m[1], filepath.Ext(m[1]))] = true // 5.2 has no text of its own, only 5.2.a and so on
	}
	for _, row := range tableRows([]byte(all["tools/repocheck/testdata/contracts.md"])) {
		for _, mark := range finding.FindAllString(row[0], -1) {
			findings[mark] = true
		}
	}
	for path, text := range all {
		for _, m := range ruleCited.FindAllStringSubmatch(text, -1) {
			if n := m[1] + m[2]; !rules[n] {
				t.Errorf("%s cites rule %s, which docs/internals/protocol.md does not have", path, n)
			}
		}
		for _, mark := range finding.FindAllString(text, -1) {
			if !findings[mark] {
				t.Errorf("%s cites finding %s, which tools/repocheck/testdata/contracts.md does not have", path, mark)
			}
		}
	}
}
