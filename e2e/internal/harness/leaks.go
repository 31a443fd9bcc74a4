// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package harness

import (
	"context"
	"strings"
)

// CheckNoGoroutineLeaks fails the test if PID 1 of a node has a goroutine that nothing can wake any more. SIGUSR1 makes
// it print all stacks, in which Go's runtime marks those.
func (tc *Cluster) CheckNoGoroutineLeaks() {
	tc.T.Helper()
	const inEveryDump = "main.clusterSignals("
	for _, node := range tc.Nodes() {
		c := tc.ContainerOf(node)
		before := Logs(tc.T, c)
		tc.Must(c.Signal(tc.Ctx, "USR1"))
		var log string
		tc.Eventually("the stacks of "+node, func(ctx context.Context) (err error) {
			if log, err = c.Logs(ctx); err != nil {
				return err
			}
			return ErrorIf(strings.Count(log, inEveryDump) == strings.Count(before, inEveryDump), "they are not in the log")
		})
		for stack := range strings.SplitSeq(log, "\n\n") {
			if strings.Contains(stack, " (leaked)") {
				tc.T.Errorf("%s has leaked a goroutine:\n%s", node, stack)
			}
		}
	}
}
