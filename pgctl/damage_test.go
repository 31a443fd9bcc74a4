// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"fmt"
	"io"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
)

func TestPageComplaints(t *testing.T) {
	german := func(message string) []string {
		return []string{message, "ungültige Seite in Block %u von Relation »%s«"}
	}
	for line, want := range map[string]string{
		`ERROR:  invalid page in block 3 of relation base/5/16384`:                     "block 3 of base/5/16384",
		`ERROR:  invalid page in block 3 of relation "pg_tblspc/7/PG_18_1/5/9"`:        "block 3 of pg_tblspc/7/PG_18_1/5/9",
		`ERROR:  2 invalid pages among blocks 4..9 of relation "global/1260"`:          "block 4 of global/1260",
		`ERROR:  could not read block 131073 in file "base/5/9.1": Input/output error`: "block 131073 of base/5/9",
		`FEHLER:  ungültige Seite in Block 3 von Relation »base/5/9«`:                  "block 3 of base/5/9",
		`FATAL:  role "invalid page in block 3 of relation base/5/9" does not exist`:   "",
		`ERROR:  column "a" of relation "b" does not exist`:                            "",
	} {
		found, got := make(chan cluster.Page, 1), ""
		tail := &logTail{out: io.Discard, pages: newPageComplaints(german, found)}
		for range 2 { // the second finds the channel full
			fmt.Fprintln(tail, "2027-01-01 10:00:00.123 UTC [42]", line)
		}
		if len(found) > 0 {
			got = (<-found).String()
		}
		if got != want {
			t.Errorf("%s: %q", line, got)
		}
	}
}
