// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"context"
	"time"
)

// poll calls f once per step until f reports done or an error, or ctx ends.
func poll(ctx context.Context, step time.Duration, f func() (done bool, err error)) error {
	tick := time.NewTicker(step)
	defer tick.Stop()
	for {
		done, err := f()
		if err != nil || done {
			return err
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-tick.C:
		}
	}
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
