// SPDX-License-Identifier: Apache-2.0

package docker

import (
	"context"
	"fmt"
	"time"
)

const (
	// pollInterval is short compared with the times measured.
	pollInterval = 50 * time.Millisecond
	// pollShare limits polling to a third of the time, to leave CPU for the system under test. One `docker exec` costs
	// as much as a hundred statements.
	pollShare = 3
	// A check that takes longer has waited for a timeout, which costs no CPU.
	maxBackoff = time.Second
	// A long wait polls less often, and so ends up to a twentieth late.
	pollPrecision   = 20
	maxPollInterval = time.Second / 2
)

// Wait polls until check returns nil or the context ends. The error names what was awaited and includes the last
// check's error.
func Wait(ctx context.Context, what string, check func(context.Context) error) error {
	start := time.Now()
	var last error
	for {
		asked := time.Now()
		err := check(ctx)
		if err == nil {
			return nil
		}
		// An error of the deadline itself would hide the last answer.
		if ctx.Err() == nil || last == nil {
			last = err
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("wait for %s: %w after %s; last: %w", what, ctx.Err(), time.Since(start).Round(time.Millisecond), last)
		case <-time.After(max(pollInterval, min(time.Since(start)/pollPrecision, maxPollInterval), min((pollShare-1)*time.Since(asked), maxBackoff))):
		}
	}
}
