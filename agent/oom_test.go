// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"strings"
	"testing"
)

// TestHistoryNamesOOMKill: the reason goes from the primary through the log to every node's history and explain.
func TestHistoryNamesOOMKill(t *testing.T) {
	for _, oom := range []bool{false, true} {
		l := newPrimary(t)
		l.step(Exited{Why: "postgres ended", OutOfMemory: oom})
		l.finishTask(TaskKill, Result{})
		l.step(Tick{})
		l.step(PromiseSaved{Epoch: 3})
		l.step(Tick{})
		c := l.proposed(isBeginElection)
		if c == nil {
			t.Fatalf("no election begins: rule %s: %s", l.m.rule, l.m.decision.Why)
		}
		l.apply(*c)
		if why := l.st.WhyElected(3, c.BeginElection.Cause, "a"); strings.Contains(why, "out of memory") != oom {
			t.Errorf("OOM kill: %t, and the history says %q", oom, why)
		}
	}
}
