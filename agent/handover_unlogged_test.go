// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// shutDownWithUnlogged takes a handover to the end of its shutdown.
func (l *harness) shutDownWithUnlogged(o handoverOrder, trial CopyTrial, clean bool) {
	l.t.Helper()
	l.m.handover.begin(l.m, o)
	l.all = append(l.all, l.m.out...)
	l.finishTask(TaskCheckpoint, Result{CopyTrial: trial})
	l.advance(2*time.Second, cluster.Status{}, Result{})
	l.finishTask(TaskSwitchover, Result{Known: true, DiskTL: 2, Position: cluster.Position{Timeline: 2, LSN: 0x3200}, Unlogged: clean})
}

// TestSwitchoverSaysWhatCopyCosts: the primary serves on, and the answer names the ways out (PROTOCOL 10.11.a).
func TestSwitchoverSaysWhatCopyCosts(t *testing.T) {
	for want, c := range map[string]struct {
		trial    CopyTrial
		mayPause bool
	}{
		"to b would pause writes for about 30 s. To accept that, run pgquorum switchover --may-pause. To": {trial: CopyTrial{Bytes: 3e9, Takes: 30 * time.Second}},
		"cannot be copied to b: no space. Mend that, or name another target. To have them emptied":        {trial: CopyTrial{Obstacle: "no space"}, mayPause: true},
	} {
		l := newPrimary(t)
		l.observeSenders(2)
		l.step(Requested{Request: cluster.Request{ID: 1, Op: cluster.OpSwitchover, Target: "b", MayPause: c.mayPause}})
		l.finishTask(TaskCheckpoint, Result{CopyTrial: c.trial})
		l.advance(2*time.Second, cluster.Status{}, Result{})
		got := l.answers()
		if len(got) != 1 || got[0].OK || !strings.Contains(got[0].Msg, want) || !strings.Contains(got[0].Msg, "--may-lose-unlogged") {
			t.Errorf("want %q: %+v", want, got)
		}
		if l.latestTask(TaskSwitchover) != nil || !l.m.Service().Writes {
			t.Errorf("%q: the primary does not serve on", want)
		}
	}
}

// TestResignationFollowsCopy: an election before its end would promote the target without it (PROTOCOL 10.11.c).
func TestResignationFollowsCopy(t *testing.T) {
	for _, failure := range []error{nil, errors.New("connection reset")} {
		l := newPrimary(t)
		l.shutDownWithUnlogged(handoverOrder{kind: handoverRequested, target: 2}, CopyTrial{Takes: time.Second}, true)
		task := l.latestTask(TaskCopyUnlogged)
		if task == nil || l.m.node.down != nil || l.m.Service().Writes {
			t.Fatalf("the copy is %+v, and the resignation %+v", task, l.m.node.down)
		}
		l.step(Done{ID: task.ID, Err: failure})
		if down := l.m.node.down; down == nil || down.Cause != cluster.CauseSwitchover || down.Target != 2 {
			t.Errorf("after %v, the resignation is %+v", failure, down)
		}
		if l.m.handover.copyFailed != (failure != nil) {
			t.Errorf("after %v, the operator is told of a failure: %t", failure, l.m.handover.copyFailed)
		}
	}
}

func TestWhoGetsUnlogged(t *testing.T) {
	for name, c := range map[string]struct {
		order  handoverOrder
		takes  time.Duration
		killed bool
		want   []cluster.Incarnation
	}{
		"a full disk":            {order: handoverOrder{kind: handoverForSpace, target: 2}, takes: longCopy, want: []cluster.Incarnation{2}},
		"too much for that":      {order: handoverOrder{kind: handoverForSpace, target: 2}, takes: 2 * longCopy},
		"no clean shutdown":      {order: handoverOrder{kind: handoverRequested, target: 2}, killed: true},
		"an upgrade":             {order: handoverOrder{kind: handoverForUpgrade, target: 2}, want: []cluster.Incarnation{2, 3}},
		"too much for upgrading": {order: handoverOrder{kind: handoverForUpgrade, target: 2}, takes: longCopy},
		"the only data node":     {order: handoverOrder{kind: handoverForUpgrade, target: 1}},
		"a restore":              {order: handoverOrder{kind: handoverForRestore, target: 2}},
	} {
		t.Run(name, func(t *testing.T) {
			l := newPrimary(t)
			l.shutDownWithUnlogged(c.order, CopyTrial{Takes: c.takes}, !c.killed)
			var got []cluster.Incarnation
			if task := l.latestTask(TaskCopyUnlogged); task != nil {
				got = task.Receivers
			}
			if resigns := l.m.node.down != nil; !slices.Equal(got, c.want) || resigns != (got == nil) {
				t.Errorf("the receivers are %v, and it resigns: %t", got, resigns)
			}
		})
	}
}
