// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// TestCheckpointsForSuspects: a standby with an invalid page gets a checkpoint at once, and further ones less and less
// often (PROTOCOL 24.2).
func TestCheckpointsForSuspects(t *testing.T) {
	l := newPrimary(t)
	l.step(ScrubSeen{})
	suspects := cluster.Status{Role: cluster.RoleFollowing, Epoch: 2, Streaming: true, Scrub: cluster.Scrub{Suspects: true}}
	var at []time.Duration
	for began := l.now; l.now < began+10*time.Second; l.now += statusInterval {
		l.all = nil
		l.step(Tick{})
		l.grantLeases()
		l.receive(2, cluster.Envelope{Status: &suspects})
		if l.latestTask(TaskReclaimWAL) != nil {
			at = append(at, (l.now - began).Round(time.Second))
			l.finishTask(TaskReclaimWAL, Result{})
		}
	}
	if len(at) != 3 || at[0] != 0 || at[1] != 2*time.Second || at[2] != 6*time.Second {
		t.Errorf("checkpoints after %v, want 0, 2 and 6 s", at)
	}
}

// TestDamagedStandbyAdvice: a standby that may not be cloned says so, and how to rebuild its damaged index.
func TestDamagedStandbyAdvice(t *testing.T) {
	l := newStandby(t)
	withoutClones(l)
	l.step(ScrubSeen{Damage: cluster.Pages{{File: "base/5/9", Index: "public.i", Database: "shop"}}})
	text := l.m.Status().Problems.With("data_damaged")[0].String()
	for _, want := range []string{"PGQUORUM_REJOIN does not allow a clone", "`REINDEX INDEX public.i` in database \"shop\""} {
		if !strings.Contains(text, want) {
			t.Errorf("%q lacks %q", text, want)
		}
	}
}

// TestEmptyNodeWaitsForDamagedPrimary: a damaged primary that is about to hand over is no source (PROTOCOL 24.4).
func TestEmptyNodeWaitsForDamagedPrimary(t *testing.T) {
	l := newHarness(t, 2, healthyState(), nil)
	l.receive(1, cluster.Envelope{Status: &cluster.Status{
		Role: cluster.RoleServing, Epoch: 2, Serving: true, Checkpoint: true,
		Scrub: damagedPage, Repair: cluster.Repair{Wanted: true},
	}})
	l.finishTask(TaskInspect, Result{Disk: cluster.DiskEmpty})
	if problems := l.m.Status().Problems; len(problems.With("clone_source_damaged")) != 1 || l.latestTask(TaskClone) != nil {
		t.Errorf("problems: %+v, clone: %+v", problems, l.latestTask(TaskClone))
	}
}
