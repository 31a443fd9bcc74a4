// SPDX-License-Identifier: Apache-2.0

package node

import (
	"errors"
	"testing"

	"github.com/pgquorum/pgquorum/agent"
)

// TestFailedRestart: the exit of a Postgres that was asked to stop is not reported. So a restart that fails at any step
// must report that Postgres may be down. See also agent.TestHalfStarted.
func TestFailedRestart(t *testing.T) {
	for fails, want := range map[string]bool{"move foreign": false, "stop": true, "start": true, "order": false} {
		_, err := newTestShell(t, &fakePG{fails: fails}).Work(t.Context(), agent.Task{Kind: agent.TaskSetUpstream, Timeline: 3}, nil)
		if !errors.Is(err, errFake) || errors.Is(err, agent.ErrHalfStarted) != want {
			t.Errorf("%s fails: %v", fails, err)
		}
	}
}
