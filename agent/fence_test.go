// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"errors"
	"testing"
)

// TestUnkillable: while a process cannot be killed, the node does nothing else. Its status must report why.
func TestUnkillable(t *testing.T) {
	l := newPrimary(t)
	l.step(Exited{Why: "killed by signal 9"})
	l.step(Done{ID: l.latestTask(TaskKill).ID, Err: errors.New("wait for the end of 1 processes")})
	if got := troubleOf(l.m.Status()); got != "killing Postgres: wait for the end of 1 processes" {
		t.Errorf("its trouble is %q", got)
	}
	if l.finishTask(TaskKill, Result{}); troubleOf(l.m.Status()) != "killed by signal 9" {
		t.Errorf("the process has exited, and its trouble is %q", troubleOf(l.m.Status()))
	}
}
