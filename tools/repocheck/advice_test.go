// SPDX-License-Identifier: Apache-2.0

package repocheck

import (
	"regexp"
	"strings"
	"testing"
)

// emptiesVolume matches the ways in which advice has told users to empty a volume that has data.
var emptiesVolume = regexp.MustCompile(`(?i)\bgive\b[^.:;|]{1,40}\bempty (volume|one)|\bempty (its|their|the|this|that) (volume|host directory|others)|` +
	`volume( back,)? or an empty one|(again|start them) (with|on) empty volumes`)

// TestNoAdviceEmptiesVolume: a volume that a node cannot use may hold the only good copy, so messages and pages say to move it aside.
func TestNoAdviceEmptiesVolume(t *testing.T) {
	for path, text := range texts(t) {
		isForDevelopers := strings.HasSuffix(path, "_test.go") || under(path, "e2e", "sim", "docs/internals", self)
		if isForDevelopers {
			continue
		}
		for line := range strings.Lines(text) {
			isComment := strings.HasPrefix(strings.TrimSpace(line), "//")
			found := emptiesVolume.FindString(strings.ReplaceAll(line, "Do not empty", ""))
			if found != "" && !isComment {
				t.Errorf("%s says %q: say to move the volume aside", path, found)
			}
		}
	}
}
