// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"strings"
	"testing"
)

// Retained WAL is reported when nothing consumes it and it is large for this disk.
func TestRetainedWALReason(t *testing.T) {
	const gb, slot, ours = 1 << 30, "reports", "pgq_0123456789abcdef"
	for _, c := range []struct {
		slot, kept, archive string
		free                uint64
		want                string
	}{
		{slot, "1073741824", "0", 900 * gb, "1024 MB of WAL are retained for the inactive replication slot reports"},
		{slot, "104857600", "0", gb / 2, "100 MB"},
		{slot, "104857600", "0", 9 * gb, ""},
		{slot, "", "0", gb, ""},
		{ours, "1073741824", "0", gb, ""},
		{slot, "0", "67108864", 900 * gb, "64 MB of WAL are waiting to be archived"},
		{slot, "0", "33554432", gb, ""},
	} {
		if got := explainRetainedWAL([][]row{{{c.slot, c.kept}}, {{c.archive}}}, c.free); (got == "") != (c.want == "") || !strings.Contains(got, c.want) {
			t.Errorf("%+v: %q", c, got)
		}
	}
}
