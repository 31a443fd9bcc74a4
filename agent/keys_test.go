// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
)

func isRotateKeys(c cluster.Command) bool { return c.RotateKeys != nil }

// rotateKeys makes a request, and commits the step if one is proposed. Without a seed it is --finish.
func (l *harness) rotateKeys(seed string) {
	l.all = nil
	l.now += proposeInterval
	l.step(Requested{Request: cluster.Request{ID: 1, Op: cluster.OpRotateKeys, Seed: seed, Finish: seed == ""}})
	if c := l.proposed(isRotateKeys); c != nil {
		l.apply(*c)
	}
}

// reportKeys brings the status of a peer that has applied the whole log, and has the passwords of a generation.
func (l *harness) reportKeys(from cluster.Incarnation, generation uint64) {
	l.receive(from, cluster.Envelope{Status: &cluster.Status{Role: cluster.RoleFollowing, Epoch: 2, Streaming: true, RaftMatch: l.idx, Keys: generation}})
}

func (l *harness) finishKeysTask(inData uint64) {
	l.t.Helper()
	l.finishTask(TaskKeys, Result{Keys: KeysResult{InData: inData}})
}

func (l *harness) expectKeysAnswer(ok bool, part string) {
	l.t.Helper()
	if a := l.answers(); len(a) != 1 || a[0].OK != ok || !strings.Contains(a[0].Msg, part) {
		l.t.Fatalf("answers %+v, want %t and %q", a, ok, part)
	}
}

// TestRotateKeys: each step is answered when the nodes have applied it, and the status tells of an unfinished rotation.
func TestRotateKeys(t *testing.T) {
	l := newPrimary(t)
	l.observeSenders(2, 3)
	if l.latestTask(TaskKeys) != nil {
		t.Error("a cluster that has never rotated runs the task")
	}
	l.rotateKeys("")
	l.expectKeysAnswer(false, "no key rotation is unfinished")

	l.rotateKeys("top-secret")
	l.finishKeysTask(1)
	if l.reportKeys(2, 1); len(l.answers()) > 0 {
		t.Fatal("answered while pgquorum ca on c prints the old CA alone")
	}
	l.reportKeys(3, 1)
	l.expectKeysAnswer(true, "--finish")
	if shown := fmt.Sprint(l.m.Status(), l.answers()); !strings.Contains(shown, "a key rotation is unfinished") || strings.Contains(shown, "top-secret") {
		t.Errorf("it shows %s", shown)
	}
	l.rotateKeys("another")
	l.expectKeysAnswer(false, "a key rotation is unfinished")

	l.rotateKeys("")
	l.step(LinkDown{Inc: 3, Boot: bootOf(3), Out: true})
	l.step(LinkDown{Inc: 3, Boot: bootOf(3)})
	if task := l.latestTask(TaskKeys); !task.Primary || !task.Keys.Running || l.m.Service().Keys != 1 {
		t.Fatalf("task %+v, and gateways see step %d", task, l.m.Service().Keys)
	}
	l.finishKeysTask(2)
	if l.reportKeys(2, 1); len(l.answers()) > 0 {
		t.Fatal("answered while b accepts the old password")
	}
	l.reportKeys(2, 2)
	l.expectKeysAnswer(true, "until it has caught up: c")
	l.all = nil
	l.now += keysRetry
	if l.step(Tick{}); l.latestTask(TaskKeys) != nil || l.m.Service().Keys != 2 || strings.Contains(fmt.Sprint(l.m.Status().Advice), "rotation") {
		t.Errorf("not at rest: %+v", l.m.keys)
	}
}

// TestRotateKeysFails: --finish does not report success while the primary accepts the old passwords.
func TestRotateKeysFails(t *testing.T) {
	l := newStandby(t)
	l.receiveStatuses()
	l.apply(cluster.Command{RotateKeys: &cluster.RotateKeys{Next: "new"}})
	l.rotateKeys("")
	l.now += requestTimeout
	l.reportKeys(1, 1)
	l.expectKeysAnswer(false, "the primary does not use them yet")

	old := newStreamingNode(t, 2, func(s *cluster.State) { s.Level = cluster.LevelConfig - 1 })
	old.rotateKeys("new")
	old.expectKeysAnswer(false, msgUpdateFirst)
}

// TestUpstreamPassword: a standby uses the old password exactly while its upstream reports it, and watches its own data
// until the change is replayed.
func TestUpstreamPassword(t *testing.T) {
	l := newStandby(t)
	l.reportKeys(1, 1)
	l.apply(cluster.Command{RotateKeys: &cluster.RotateKeys{Next: "new"}})
	l.finishKeysTask(1)
	l.apply(cluster.Command{RotateKeys: &cluster.RotateKeys{After: 1}})
	expect := func(what string, upstream uint64) {
		t.Helper()
		if task := l.latestTask(TaskKeys); !l.m.tasks.inBackground(TaskKeys) || task.Primary || task.Keys != (KeysTask{2, upstream, true}) {
			t.Fatalf("%s: task %+v", what, task.Keys)
		}
	}
	expect("the primary has the old password", 1)
	l.finishKeysTask(1)
	l.reportKeys(1, 2)
	expect("the primary has the new one", 2)
	l.step(Done{ID: l.latestTask(TaskKeys).ID, Err: errors.New("disk full")})
	l.now += keysRetry
	l.reportKeys(1, 2)
	expect("after a failure", 2)
	l.finishKeysTask(1)
	l.now += keysPoll
	l.step(Tick{})
	expect("not replayed yet", 2)
	if l.finishKeysTask(2); l.m.Status().Keys != 2 {
		t.Errorf("it reports generation %d", l.m.Status().Keys)
	}
	l.beginElection(cluster.CausePgDown)
	l.m.node.catchUp = &cluster.CatchUp{Donor: 3}
	l.reportKeys(3, 1)
	expect("a donor has not replayed it", 1)
}
