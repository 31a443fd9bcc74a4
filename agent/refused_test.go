// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"errors"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
)

// TestRecordThatNoStandbyReplays: a standby that ends at such a record is cloned once its position is known, which is the floor of
// the clone. One that lacks something is started again (PROTOCOL 8.6).
func TestRecordThatNoStandbyReplays(t *testing.T) {
	at := cluster.Position{Timeline: 2, LSN: 0x3000}
	look := Result{Disk: cluster.DiskPresent, System: 7, DiskTL: 2, HighestTL: 2, Known: true, Position: at}
	primary := cluster.Status{Role: cluster.RoleServing, Epoch: 2, Known: true, Position: at, Port: 5432, Serving: true, Checkpoint: true}
	for _, c := range []struct {
		name  string
		ends  func(*harness, Exited)
		end   Exited
		clone bool
	}{
		{"refused while it streams", func(l *harness, e Exited) { l.finishTask(TaskRecovery, Result{}); l.step(e) }, Exited{Why: "a record", Refused: true}, true},
		{"refused while it starts", func(l *harness, e Exited) {
			l.step(Done{ID: l.latestTask(TaskRecovery).ID, Err: errors.New("start"), Result: Result{Ended: e}})
			l.finishTask(TaskKill, Result{})
		}, Exited{Why: "a record", Refused: true}, true},
		{"something is missing", func(l *harness, e Exited) { l.finishTask(TaskRecovery, Result{}); l.step(e) }, Exited{Why: "a record"}, false},
	} {
		l := newHarness(t, 2, healthyState(), nil)
		l.finishTask(TaskLook, look)
		looked, started := l.latestTask(TaskLook).ID, l.latestTask(TaskRecovery).ID
		c.ends(l, c.end)
		again := func() {
			l.now += maxRetryDelay
			l.receive(1, cluster.Envelope{Status: &primary})
		}
		again()
		if l.latestTask(TaskClone) != nil || l.latestTask(TaskLook).ID == looked {
			t.Fatalf("%s: rule %s before its position is known", c.name, l.m.rule)
		}
		l.finishTask(TaskLook, look)
		again()
		if clone := l.latestTask(TaskClone); (clone != nil) != c.clone || clone != nil && clone.Floor != at {
			t.Errorf("%s: rule %s, clone %+v", c.name, l.m.rule, clone)
		}
		if s := l.m.Status(); s.Trouble != "a record" {
			t.Errorf("%s: trouble %q", c.name, s.Trouble)
		}
		if !c.clone {
			if l.latestTask(TaskRecovery).ID == started {
				t.Errorf("%s: it is not started again", c.name)
			}
			continue
		}
		l.finishTask(TaskClone, look)
		if s := l.m.Status(); s.Trouble != "" || l.m.node.refusedRecord {
			t.Errorf("%s: after the clone: %+v", c.name, s)
		}
	}
}
