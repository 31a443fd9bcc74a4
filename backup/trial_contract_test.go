// SPDX-License-Identifier: Apache-2.0

//go:build contract

package backup

import (
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/pgctl/pgtest"
)

// TestContractLargeSegments: the server of a trial restore starts on data with large WAL segments, although it does not read their configuration.
func TestContractLargeSegments(t *testing.T) {
	pgtest.Each(t, func(t *testing.T, l *pgtest.Lab) {
		s := l.Init("p", "", "--wal-segsize=64")
		a := &Archiver{Run: single(l)}
		if out, err := a.ask(t.Context(), s.Data, &Point{}, "template1", nil, "SHOW wal_segment_size"); err != nil || !strings.Contains(out, `"64MB"`) {
			t.Errorf("%q, %v", out, err)
		}
	})
}
