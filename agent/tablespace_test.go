// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
)

// TestStandbyWithoutItsTablespace: a standby that runs on another node's files is killed. It is cloned once its
// position is known, which is the floor of the clone. A primary keeps running (PROTOCOL 8.7, 8.4).
func TestStandbyWithoutItsTablespace(t *testing.T) {
	unfit := TablespacesSeen{Defect: "a uses the same directory", Unfit: true}
	at := cluster.Position{Timeline: 2, LSN: 0x3000}
	inspect := Result{Disk: cluster.DiskPresent, System: 7, DiskTL: 2, HighestTL: 2, Known: true, Position: at}
	l := newHarness(t, 2, healthyState(), nil)
	l.finishTask(TaskInspect, inspect)
	l.finishTask(TaskStartStandby, Result{})
	l.step(TablespacesSeen{Defect: "it is lost with the container"})
	if s := l.m.Status(); l.latestTask(TaskKill) != nil || troubleOf(s) == "" || !s.Eligible {
		t.Fatalf("for a warning: %+v", s)
	}
	l.step(unfit)
	kill := l.latestTask(TaskKill)
	if kill == nil {
		t.Fatal("it is not killed")
	}
	l.step(Killed{ID: kill.ID})
	l.finishTask(TaskKill, Result{})
	primary := cluster.Status{Role: cluster.RoleServing, Epoch: 2, Known: true, Position: at, Port: 5432, Serving: true, Checkpoint: true}
	l.receive(1, cluster.Envelope{Status: &primary})
	if l.latestTask(TaskClone) != nil {
		t.Fatal("it is cloned before its position is known")
	}
	if s := l.m.Status(); s.Eligible || troubleOf(s) != unfit.Defect {
		t.Errorf("%+v", s)
	}
	l.finishTask(TaskInspect, inspect)
	l.now += maxRetryDelay
	l.receive(1, cluster.Envelope{Status: &primary})
	c := l.latestTask(TaskClone)
	if c == nil || c.Floor != at {
		t.Fatalf("rule %s: %s; %+v", l.m.decision.rule, l.m.decision.Why, c)
	}
	l.finishTask(TaskClone, inspect)
	if s := l.m.Status(); troubleOf(s) != "" || !s.Eligible {
		t.Errorf("after the clone: %+v", s)
	}

	l = newHarness(t, 2, healthyState(), nil)
	l.receive(1, cluster.Envelope{Status: &primary})
	l.finishTask(TaskInspect, Result{Disk: cluster.DiskInterrupted, Position: at}) // the files of a tablespace are gone, but its WAL is complete
	if c := l.latestTask(TaskClone); c == nil || c.Floor != at || l.m.Status().Known {
		t.Errorf("without files of a tablespace: rule %s, %+v", l.m.decision.rule, c)
	}

	l = newHarness(t, 2, healthyState(), nil)
	l.finishTask(TaskInspect, Result{Disk: cluster.DiskInterrupted, Position: at}) // and there is no node to clone
	l.step(TablespacesSeen{Defect: "the files of tablespace 16384 are gone"})
	inspected := l.latestTask(TaskInspect)
	l.step(TablespacesSeen{})
	if again := l.latestTask(TaskInspect); again == nil || inspected != nil && again.ID == inspected.ID {
		t.Errorf("the data directory is not inspected again when the files are back: rule %s", l.m.decision.rule)
	}
}

// TestOtherClusterWithoutItsTablespace: data of another Postgres cluster is never touched, even if one of its
// tablespaces is unavailable (PROTOCOL 9.11).
func TestOtherClusterWithoutItsTablespace(t *testing.T) {
	at := cluster.Position{Timeline: 2, LSN: 0x3000}
	l := newHarness(t, 2, healthyState(), nil)
	l.step(TablespacesSeen{Defect: "it is lost with the container", Unfit: true})
	l.receive(1, cluster.Envelope{Status: &cluster.Status{Role: cluster.RoleServing, Epoch: 2, Known: true, Position: at, Port: 5432, Serving: true, Checkpoint: true}})
	l.finishTask(TaskInspect, Result{Disk: cluster.DiskPresent, System: 8, DiskTL: 2, HighestTL: 2, Known: true, Position: at})
	if c := l.latestTask(TaskClone); c != nil || l.m.decision.rule != "R150" {
		t.Fatalf("rule %s: %s; cloned over by %+v", l.m.decision.rule, l.m.decision.Why, c)
	}
}
