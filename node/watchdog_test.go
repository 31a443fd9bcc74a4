// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/node/watchdog"
)

// TestStartWaitsForTheNextWatchdog: a crash of Postgres ends the watchdog too. The next start must wait for the new
// one, or a primary that cannot be replaced gives up its epoch.
func TestStartWaitsForTheNextWatchdog(t *testing.T) {
	asked := 0
	next := func() error {
		if asked++; asked < 3 {
			return watchdog.ErrGone
		}
		return nil
	}
	if err := pollUntil(t.Context(), next); err != nil || asked != 3 {
		t.Fatalf("asked %d times: %v", asked, err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
	defer cancel()
	if err := pollUntil(ctx, func() error { return watchdog.ErrGone }); !errors.Is(err, watchdog.ErrGone) {
		t.Fatalf("without a watchdog: %v", err)
	}
}
