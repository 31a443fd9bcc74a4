// SPDX-License-Identifier: Apache-2.0

package repocheck

import (
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"testing"
)

// largePackage is the number of files from which a reader needs a map of all of them.
const largePackage = 25

// fileName matches the name of a Go file without a directory, or a pattern for a group of them, such as task_*.go.
var fileName = regexp.MustCompile(`(?:^|[\s(])([a-z][a-z0-9_*]*\.go)\b`)

func namedFiles(comment string) (patterns []string) {
	for _, match := range fileName.FindAllStringSubmatch(comment, -1) {
		patterns = append(patterns, match[1])
	}
	return patterns
}

// TestFileMaps compares the doc.go of each large package of the product with its files.
func TestFileMaps(t *testing.T) {
	files, maps := map[string][]string{}, map[string][]string{}
	for _, s := range sources(t) {
		name := path.Base(s.path)
		switch {
		case s.test || under(s.dir, testsOnly...):
		case s.file.Doc != nil:
			maps[s.dir] = namedFiles(s.file.Doc.Text())
		default:
			files[s.dir] = append(files[s.dir], name)
		}
	}
	for dir, names := range files {
		if len(names) < largePackage {
			continue
		}
		for _, name := range names {
			covers := func(pattern string) bool {
				matches, _ := path.Match(pattern, name)
				return matches
			}
			if !slices.ContainsFunc(maps[dir], covers) {
				t.Errorf("the package comment of %s omits %s: name it, or its group by a prefix such as task_*.go", dir, name)
			}
		}
	}
}

// TestFilesNamedInComments finds the comments that a renamed file has left behind.
func TestFilesNamedInComments(t *testing.T) {
	all := sources(t)
	exists := map[string]bool{}
	for _, s := range all {
		exists[path.Base(s.path)] = true
	}
	for _, s := range all {
		if s.test {
			continue
		}
		for _, comment := range s.file.Comments {
			for _, pattern := range namedFiles(comment.Text()) {
				beside, _ := filepath.Glob(path.Join(s.dir, pattern))
				if len(beside) == 0 && !exists[pattern] {
					t.Errorf("%s: there is no file %s", s.set.Position(comment.Pos()), pattern)
				}
			}
		}
	}
}
