// SPDX-License-Identifier: Apache-2.0

//go:build e2e && bench

package bench

import (
	"cmp"
	"context"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
)

// TestIdleRequests counts what an idle cluster asks of its bucket during PGQ_BENCH_LENGTH. TestContractIdleDay does that
// for a simulated day, in which Postgres writes no WAL of its own.
func TestIdleRequests(t *testing.T) {
	const perDay = 2000
	length, err := time.ParseDuration(cmp.Or(os.Getenv("PGQ_BENCH_LENGTH"), unlessShort("1h", "10s")))
	if err != nil {
		t.Fatalf("PGQ_BENCH_LENGTH: %v", err)
	}
	s := harness.StartS3(t, "")
	tc := harness.StartIdleCluster(t, harness.Options{Env: s.Env(), Minutes: int(length.Minutes()) + 15})
	tc.WaitBackupStatus(func(line string) bool { return strings.Contains(line, "; restore test passed on ") })
	objection := s.Folders(tc)[0] + "/objection.json"
	tc.Eventually("the writer rests", func(context.Context) error {
		return harness.ContainsAll(s.ReadObject(tc, objection), []string{"poll_s"})
	})
	s.Requests()
	var halves [2]int
	for i := range halves {
		time.Sleep(length / 2)
		counts := map[string]int{}
		for _, r := range s.Requests() {
			counts[r]++
			halves[i]++
		}
		t.Logf("%d requests in %s: %v", halves[i], length/2, counts)
	}
	// After the last transaction, autovacuum and checkpoints write WAL for ten minutes. A day has that once.
	day := float64(halves[0]) + float64(halves[1])*float64(24*time.Hour-length/2)/float64(length/2)
	if t.Logf("%.0f requests in the first day", day); day > perDay && !testing.Short() {
		t.Errorf("that is over %d", perDay)
	}
}
