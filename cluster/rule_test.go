// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"strconv"
	"testing"
)

func TestDecideNeedsALastRow(t *testing.T) {
	defer func() {
		if recover() == nil {
			t.Error("a table without a last row decided")
		}
	}()
	Decide([]Rule[int, int]{{ID: "X1", When: func(*int) bool { return false }}}, new(int))
}

// TestRuleIDs: an id is a letter and a number, is never used twice, and grows from row to row.
func TestRuleIDs(t *testing.T) {
	used := map[RuleID]bool{}
	for _, x := range tables() {
		var last RuleID
		for _, r := range x.rules {
			if n, err := strconv.Atoi(string(r.id[1:])); err != nil || n < 10 || used[r.id] || last >= r.id {
				t.Errorf("%s: rule %q follows %q", x.maker, r.id, last)
			}
			used[r.id], last = true, r.id
		}
	}
}
