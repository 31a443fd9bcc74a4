// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// serveFor lets a primary serve, with these facts about its Postgres. It returns as soon as a task of a kind has started.
func (l *harness) serveFor(d time.Duration, facts Facts, kind TaskKind) *Task {
	for end := l.now + d; l.now < end; {
		l.all = nil
		l.now += 500 * time.Millisecond
		l.step(Tick{})
		l.grantLeases()
		l.step(Observed{PG: facts})
		for _, i := range []cluster.Incarnation{2, 3} {
			l.receive(i, cluster.Envelope{Status: &cluster.Status{Role: cluster.RoleFollowing, Epoch: 2, Eligible: true, Streaming: true, Known: true, Image: facts.Image}})
		}
		if task := l.latestTask(kind); task != nil {
			return task
		}
	}
	return nil
}

// TestCommitProbes: a primary probes only after new WAL, and while standbys stream. If commits do not wait it reports that,
// and switches over unless failover is paused (PROTOCOL 3.8).
func TestCommitProbes(t *testing.T) {
	l := newPrimary(t)
	l.observeSenders(2, 3)
	facts := l.m.pg
	if l.serveFor(2*probeInterval, facts, TaskProbeCommits) != nil {
		t.Fatal("it probes without a synchronous standby")
	}
	facts.Senders[0].Sync = "quorum"
	if l.serveFor(2*probeInterval, facts, TaskProbeCommits) == nil {
		t.Fatal("it does not probe")
	}
	l.finishTask(TaskProbeCommits, Result{})
	if l.serveFor(2*probeInterval, facts, TaskProbeCommits) != nil {
		t.Fatal("it probes without new WAL")
	}
	l.apply(cluster.Command{Pause: &cluster.Pause{Paused: true}})
	facts.Position.LSN++
	l.serveFor(2*probeInterval, facts, TaskProbeCommits)
	l.finishTask(TaskProbeCommits, Result{Forged: true})
	if l.serveFor(probeInterval, facts, TaskCheckpoint) != nil || l.m.handover.active() || !strings.Contains(troubleOf(l.m.Status()), "forged") {
		t.Fatalf("paused: %q, %+v", troubleOf(l.m.Status()), l.m.handover)
	}
	l.apply(cluster.Command{Pause: &cluster.Pause{}})
	if l.serveFor(time.Second, facts, TaskCheckpoint); !l.m.handover.active() {
		t.Error("it does not switch over")
	}
}
