// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"testing"
	"testing/synctest"
	"time"
)

// TestInspectionTurns: the sessions of a pool, which become idle together, each get a turn.
func TestInspectionTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var cc catalogCache
		for i := range 40 {
			if got := cc.nextTurn(); got != time.Duration(i)*routineInspectionPause {
				t.Fatalf("session %d waits for %s", i, got)
			}
		}
	})
}
