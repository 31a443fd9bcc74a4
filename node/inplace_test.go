// SPDX-License-Identifier: Apache-2.0

package node

import (
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/pgquorum/pgquorum/agent"
)

// TestFailedStartInPlaceNeverReachesTheAgent: the agent would give up its epoch while the process exits (PROTOCOL 27.4).
// It does hear of any other failure, which does not end the node.
func TestFailedStartInPlaceNeverReachesTheAgent(t *testing.T) {
	for kind, ends := range map[agent.TaskKind]bool{agent.TaskPrepare: true, agent.TaskStartPrimary: true, agent.TaskAdmit: false} {
		var ended, returned atomic.Bool
		p := &inPlace{fail: func(err error) { ended.Store(errors.Is(err, errFake)) }}
		runUntilBlocked(t, func() {
			p.taskFailed(kind, errFake)
			returned.Store(true)
		})
		if ended.Load() != ends || returned.Load() == ends {
			t.Errorf("%s: the node has ended: %t, and the task has returned: %t", kind, ended.Load(), returned.Load())
		}
	}
}

// runUntilBlocked returns when f has returned, or is blocked for good. synctest reports the latter with a panic.
func runUntilBlocked(t *testing.T, f func()) {
	t.Helper()
	defer func() {
		if r := recover(); r != nil && !strings.HasPrefix(fmt.Sprint(r), "deadlock") {
			panic(r)
		}
	}()
	synctest.Test(t, func(*testing.T) { go f() })
}
