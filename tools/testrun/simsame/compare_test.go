// SPDX-License-Identifier: Apache-2.0

package main

import (
	"os"
	"reflect"
	"strings"
	"testing"
)

const output = `=== RUN   TestA
digest: a world begins
digest: sum 01 10
digest: a world begins
--- PASS: TestA (0.00s)
=== RUN   TestB/1
digest: sum 02 20
digest: a world begins
=== RUN   TestDigestEnds
digest: sum 03 30
`

func TestCompare(t *testing.T) {
	for name, c := range map[string]struct {
		old, changed string
		want         comparison
	}{
		"nothing changed":         {"", "", comparison{worlds: 3, values: 60}},
		"a sum printed in TestB":  {"sum 02", "sum 04", comparison{worlds: 3, values: 60, differing: []string{"TestA"}}},
		"the last sum":            {"sum 03", "sum 04", comparison{worlds: 3, values: 60, differing: []string{"TestB/1"}}},
		"a test has another name": {"TestB/1", "TestC", comparison{worlds: 2, values: 30, unpaired: 2}},
	} {
		got := compare(parseWorlds(output), parseWorlds(strings.Replace(output, c.old, c.changed, 1)))
		if !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
}

// TestTapsApply fails when a tapped function is renamed, rather than the next comparison.
func TestTapsApply(t *testing.T) {
	t.Chdir("../../..")
	if _, err := os.Stat(".git"); err != nil {
		t.Skipf("not a git checkout: %v", err)
	}
	top := t.TempDir()
	if err := export("", top); err != nil {
		t.Fatal(err)
	}
	if err := instrument(top); err != nil {
		t.Error(err)
	}
}
