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

// TestCancelUpgrade: both commands get their answer, and the standby ends its dry run.
func TestCancelUpgrade(t *testing.T) {
	for _, inDryRun := range []bool{false, true} {
		l := newPrimary(t)
		l.observeSenders(2, 3)
		facts := l.m.pg
		facts.Image, facts.Data = 18, 17
		l.serveFor(time.Second, facts, TaskUpgrade)
		l.step(Requested{Request: cluster.Request{ID: 1, Op: cluster.OpUpgrade}})
		if inDryRun {
			l.finishTask(TaskInitUpgradeTarget, Result{})
		}
		standby := l.m.upgrade.attempt.dryRunNode
		l.step(Requested{Request: cluster.Request{ID: 2, Op: cluster.OpUpgrade, Cancel: true}})
		if told := l.sent(standby, func(e cluster.Envelope) bool { return e.Request != nil && e.Request.Cancel }); (len(told) == 1) != inDryRun {
			t.Errorf("in the dry run: %t; the standby gets %v", inDryRun, told)
		}
		if !inDryRun {
			l.finishTask(TaskInitUpgradeTarget, Result{})
		}
		answers := l.answers()
		if len(answers) != 2 || slices.ContainsFunc(answers, func(a cluster.Response) bool { return a.OK != (a.ID == 2) || !strings.Contains(a.Msg, "cancelled") }) {
			t.Errorf("in the dry run: %t; the answers are %+v", inDryRun, answers)
		}
		if l.m.upgradeProgress() != "" || l.m.upgrade.attempt.failed != "" || l.latestTask(TaskDropAlternate) == nil {
			t.Errorf("in the dry run: %t; left: %+v", inDryRun, l.m.upgrade.attempt)
		}
	}
	l := newStandby(t)
	l.receive(1, cluster.Envelope{Request: &cluster.Request{ID: 1, Op: cluster.OpDryRunUpgrade}})
	out := l.receive(1, cluster.Envelope{Request: &cluster.Request{ID: 1, Op: cluster.OpDryRunUpgrade, Cancel: true}})
	if !slices.Contains(out, Action(Cancel{ID: l.latestTask(TaskDryRunUpgrade).ID})) {
		t.Errorf("the standby does %v", out)
	}
}

// TestStatisticsAreRetried: a failed attempt is repeated, and a later primary looks whether they are still missing.
func TestStatisticsAreRetried(t *testing.T) {
	for _, first := range []bool{true, false} {
		l := newPrimary(t)
		l.st = l.st.Clone()
		l.st.Replaced, l.st.Epochs[0].Root = []cluster.SystemID{6}, true
		if !first {
			l.st.Epochs[0].Served = 1
		}
		l.step(Applied{Index: l.idx, State: l.st})
		l.observeSenders(2, 3)
		task := l.latestTask(TaskAnalyze)
		if task == nil {
			task = l.serveFor(2*time.Second, l.m.pg, TaskAnalyze)
		}
		if task == nil || task.Upgraded != first {
			t.Fatalf("the first primary: %t; %+v", first, task)
		}
		l.step(Done{ID: task.ID, Err: errors.New("deadlock detected")})
		if l.serveFor(analyzeRetryDelay/2, l.m.pg, TaskAnalyze) != nil || l.serveFor(analyzeRetryDelay, l.m.pg, TaskAnalyze) == nil {
			t.Fatal("it is not repeated after a minute")
		}
		l.finishTask(TaskAnalyze, Result{})
		if l.serveFor(2*analyzeRetryDelay, l.m.pg, TaskAnalyze) != nil {
			t.Error("it is repeated after a success")
		}
	}
}
