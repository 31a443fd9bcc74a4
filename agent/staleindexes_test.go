// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// TestWithdrawnIndexesAreRebuilt: a primary rebuilds them unasked, and tries again until that succeeds (PROTOCOL 8.6.b).
func TestWithdrawnIndexesAreRebuilt(t *testing.T) {
	l := newPrimary(t)
	l.m.image.stale.onAdmitted(&Result{Withdrawn: "a"})
	for _, c := range []struct {
		after    time.Duration
		severity cluster.Severity
		result   Result
	}{
		{imageCheckDelay, cluster.SeverityWarning, Result{Withdrawn: "a", Obstacle: "it has failed"}},
		{imageRecheckInterval, cluster.SeverityError, Result{}},
	} {
		for end := l.now + c.after + time.Second; l.now < end && !l.m.tasks.inBackground(TaskCheckImage); l.now += 100 * time.Millisecond {
			l.observeSenders(2, 3)
			l.grantLeases()
		}
		if !l.m.tasks.inBackground(TaskCheckImage) || !l.latestTask(TaskCheckImage).Withdrawn {
			t.Fatalf("no rebuild begins within %s", c.after)
		}
		l.step(Progress{ID: l.latestTask(TaskCheckImage).ID, Note: "rebuilds a"})
		if p := l.m.listProblems().With("indexes_withdrawn"); len(p) != 1 || p[0].Severity != c.severity || len(l.m.image.differences()) > 0 {
			t.Errorf("during the rebuild: %+v, %q", p, l.m.image.differences())
		}
		l.finishTask(TaskCheckImage, c.result)
	}
	if p := l.m.listProblems().With("indexes_withdrawn"); len(p) > 0 {
		t.Errorf("afterwards: %+v", p)
	}
}

// TestNoRebuildOnFullDisk: a primary that refuses writes begins no rebuild, and does not check all the time instead.
func TestNoRebuildOnFullDisk(t *testing.T) {
	l := newPrimary(t)
	m := l.m
	m.image.stale.withdrawn, m.readOnly.why = "a", "the disk is nearly full"
	m.now += imageCheckDelay
	m.image.startIfDue()
	i := slices.IndexFunc(m.tasks.background, func(t *runningTask) bool { return t.Kind == TaskCheckImage })
	if i < 0 || m.tasks.background[i].Withdrawn {
		t.Fatalf("the tasks are %+v", m.tasks.background)
	}
	m.image.onTaskDone(m.tasks.background[i], Done{Result: Result{Withdrawn: "a", NotCopied: []string{"a"}}})
	if pause := m.image.next - m.now; pause != imageRecheckInterval {
		t.Errorf("the next check follows after %s", pause)
	}
}

// TestUpgradeAwaitsRebuild: pg_upgrade would leave out an index that is withdrawn.
func TestUpgradeAwaitsRebuild(t *testing.T) {
	for _, obstacle := range []string{"", "it has failed"} {
		l := newPrimaryWithNewImage(t, true)
		l.m.image.checkedAsPrimary, l.m.image.stale.withdrawn = true, "a"
		attempt := &l.m.upgrade.attempt
		l.passDryRun()
		if progress := l.m.upgradeProgress(); !strings.Contains(progress, "first rebuilds") {
			t.Fatalf("after the dry run, the progress is %q and the failure %q", progress, attempt.failed)
		}
		if l.m.image.stale.obstacle = obstacle; obstacle == "" {
			l.m.image.stale.withdrawn = ""
		}
		l.step(Tick{})
		if goesOn := attempt.phase == upgradeInitTarget; goesOn != (obstacle == "") || goesOn == strings.Contains(attempt.failed, "indexes") {
			t.Errorf("with the obstacle %q the upgrade goes on: %t; its failure is %q", obstacle, goesOn, attempt.failed)
		}
	}
}
