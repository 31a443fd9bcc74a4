// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

func TestIdleClusterMeasuresNothing(t *testing.T) {
	l := newPrimary(t)
	facts := Facts{ReadWrite: true}
	if l.serveFor(time.Minute, facts, TaskMeasure) != nil || l.m.Status().Speed != (cluster.Speed{}) {
		t.Fatalf("it measures: %+v", l.m.Status().Speed)
	}
	facts.Committing = true
	if task := l.serveFor(2*strainToMeasure, facts, TaskMeasure); task == nil || task.Measure.Disk || len(task.Measure.Links) > 0 {
		t.Errorf("waiting commits call for a round without trials: %+v", task)
	}
}

func TestSlowPrimaryAvoidsLosses(t *testing.T) {
	for obstacle, change := range map[string]func(*Machine){
		"":                   func(m *Machine) { m.speed.primary.unlogged = true },
		"--may-lose-slots":   func(m *Machine) { m.slots.primaryOnly = []string{"cdc"} },
		"could lose commits": func(m *Machine) { m.image.weakCommitSettings = 1 },
		"a bulk write": func(m *Machine) {
			m.speed.rounds.bulk, m.speed.rounds.waits = bulkWrite{flushed: 1, end: 2, rate: 1}, 0
		},
		"no other node": func(m *Machine) {
			for _, p := range m.peers {
				p.status.Eligible, p.status.WhyNot = false, "priority 0"
			}
		},
	} {
		l := newPrimary(t)
		l.observeSenders(2, 3)
		m, s := l.m, &l.m.speed.primary
		m.speed.disk = verdict{slow: true, since: m.now - evidenceSpan, foundAt: m.now, evidence: cluster.SpeedFinding{Better: []cluster.Incarnation{2, 3}}}
		m.speed.rounds.waits = strain(sufferingLimit)
		change(m)
		m.speed.considerHandover(&m.speed.disk)
		if m.handover.active() != (obstacle == "") || !strings.Contains(s.obstacle, obstacle) {
			t.Errorf("want %q: phase %d, %q", obstacle, m.handover.phase, s.obstacle)
		}
	}
}

// TestBulkWriteIsAwaited: commits that wait behind a bulk write count against the primary only if its end is far (PROTOCOL 26.6).
func TestBulkWriteIsAwaited(t *testing.T) {
	const mb, poll = 1 << 20, 100 * time.Millisecond
	for name, c := range map[string]struct {
		bulk, rate, laterRate cluster.LSN // bytes, and bytes a second before and after 20 s
		suffers               bool
	}{
		"it arrives in 50 s":     {bulk: 50 * mb, rate: mb, laterRate: mb},
		"it would take minutes":  {bulk: 50 * mb, rate: mb / 8, laterRate: mb / 8, suffers: true},
		"the link gets worse":    {bulk: 50 * mb, rate: mb, laterRate: mb / 8, suffers: true},
		"commits crawl after it": {bulk: 20 * mb, rate: mb, laterRate: mb / 8, suffers: true},
		"small commits crawl":    {rate: mb / 8, laterRate: mb / 8, suffers: true},
	} {
		var r speedRounds
		suffered, flushed := false, cluster.LSN(100*mb)
		end := flushed + c.bulk
		for now := poll; now < 65*time.Second; now += poll {
			rate := c.rate
			if now > 20*time.Second {
				rate = c.laterRate
			}
			flushed += rate / cluster.LSN(time.Second/poll)
			end = max(end, flushed+mb) // other commits keep waiting
			r.observe(now, &Facts{Committing: true, Position: cluster.Position{LSN: end}, Senders: []cluster.Sender{{State: "streaming", Flush: flushed}}})
			suffered = suffered || r.waits.reaches(sufferingLimit)
		}
		if suffered != c.suffers {
			t.Errorf("%s: commits have suffered: %t", name, suffered)
		}
	}
}
