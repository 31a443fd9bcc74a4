// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// TestLongRehearsal: a rehearsal reads all data, which takes hours for a large database. The standby gets that time, and the primary
// goes on with the upgrade afterwards (PROTOCOL 20.4).
func TestLongRehearsal(t *testing.T) {
	const takes = 2 * time.Hour
	ask := cluster.Request{ID: 1, Op: cluster.OpRehearse}
	standby := following(t)
	standby.from(1, cluster.Envelope{Request: &ask})
	if task := standby.task(TaskRehearse); task == nil || task.Limit <= takes {
		t.Errorf("the standby does not rehearse for %s: %+v", takes, task)
	}

	l := serving(t)
	l.facts(2, 3)
	facts := l.m.pg
	facts.Image, facts.Data = 18, 17
	second := func() {
		l.all = nil // else all old requests for a lease would be answered again
		l.now += time.Second
		l.step(Tick{})
		l.grants()
		l.step(Observed{PG: facts})
		for _, i := range []cluster.Incarnation{2, 3} {
			l.from(i, cluster.Envelope{Status: &cluster.Status{Role: cluster.RoleFollowing, Epoch: 2, Eligible: true, Streaming: true, Known: true, Image: 18}})
		}
	}
	second()
	l.step(Requested{Request: cluster.Request{ID: ask.ID, Op: cluster.OpUpgrade}})
	l.done(TaskMakeNew, Result{})
	for began := l.now; l.now < began+takes; second() {
		if l.m.upgrading() == "" {
			t.Fatalf("the primary has given up after %s: %s", l.now-began, l.m.upgrades.failed)
		}
	}
	l.from(l.m.upgrades.by, cluster.Envelope{Response: &cluster.Response{ID: ask.ID, OK: true}})
	l.done(TaskMakeNew, Result{})
	if !l.m.handover.upgrade {
		t.Errorf("the upgrade does not go on: %s", l.m.upgrades.failed)
	}
}
