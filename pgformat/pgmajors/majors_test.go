// SPDX-License-Identifier: Apache-2.0

package pgmajors

import (
	"strings"
	"testing"
)

// TestTable checks what the functions assume of it.
func TestTable(t *testing.T) {
	var seen Feature
	for i, m := range table {
		if m.Number != table[0].Number+i || seen&m.Adds != 0 {
			t.Errorf("%d is out of order, or adds a feature again", m.Number)
		}
		seen |= m.Adds
		if found, _ := ByWALMagic(m.WALMagic); found != m {
			t.Errorf("%d has the magic number of %d", m.Number, found.Number)
		}
		if found, _ := ByControlVersion(m.ControlVersion); found.Control != m.Control {
			t.Errorf("%d has the version of pg_control of %d, but another layout", m.Number, found.Number)
		}
	}
	if seen != DirectTLS<<1-1 {
		t.Errorf("not every feature has a version: %b", seen)
	}
}

func TestCheck(t *testing.T) {
	for major, want := range map[int]string{9: "pg_dumpall", 12: "pg_dumpall", 14: "", 19: "", Newest() + 1: "a newer pgquorum"} {
		if err := Check(major); (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%d: %v, want %q", major, err, want)
		}
	}
}
