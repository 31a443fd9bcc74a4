// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package harness

import (
	"context"
	"fmt"
	"os"
	"regexp"
	"slices"

	"github.com/pgquorum/pgquorum/e2e/docker"
)

// The counters of commits that may be lost.
const (
	CancelledWaits        = "pgquorum_cancelled_waits_total"
	DiscardedTransactions = "pgquorum_discarded_transactions_total"
)

const getMetrics = `exec 3<>/dev/tcp/127.0.0.1/8008 && printf 'GET /metrics HTTP/1.0\r\n\r\n' >&3 && cat <&3`

// WaitCountersNonZero waits until every counter of docs/reference/metrics.md that which selects is non-zero on some node. It must
// select no fewer than least.
func (tc *Cluster) WaitCountersNonZero(least int, which func(string) bool) {
	tc.T.Helper()
	doc, err := os.ReadFile("docs/reference/metrics.md")
	tc.Must(err)
	var want []string
	for _, m := range regexp.MustCompile("(?m)^\\| `(\\w+)` \\| (counter|histogram)").FindAllStringSubmatch(string(doc), -1) {
		if which(m[1]) {
			want = append(want, m[1])
		}
	}
	if len(want) < least {
		tc.T.Fatalf("docs/reference/metrics.md lists %v", want)
	}
	ctx, cancel := tc.WithTimeout(HangTimeout)
	defer cancel()
	tc.Must(docker.Wait(ctx, "every counter to have moved", func(ctx context.Context) error {
		still := slices.Clone(want)
		for _, n := range tc.Nodes() {
			text, err := tc.Exec(ctx, n, getMetrics)
			if err != nil {
				return err
			}
			still = slices.DeleteFunc(still, func(name string) bool {
				return regexp.MustCompile(`(?m)^` + name + `(_count)?(\{.*\})? [0-9.]*[1-9]`).MatchString(text)
			})
		}
		if len(still) > 0 {
			return fmt.Errorf("these stand at zero: %v", still)
		}
		return nil
	}))
}
