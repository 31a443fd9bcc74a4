// SPDX-License-Identifier: Apache-2.0

package sim

import (
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
)

// The tests of this file let two planned changes meet (PROTOCOL 10.9).

// meeting is a healthy cluster in which several operators wait for their answers at once.
type meeting struct {
	*World
	t       *testing.T
	primary *node // at the beginning
	answers map[uint64]cluster.Response
}

func newMeeting(t *testing.T, seed uint64) *meeting {
	t.Helper()
	w := replacement{op: cluster.OpUpgrade}.prepare(t, Options{Seed: seed, Data: 3})
	m := &meeting{World: w, t: t, primary: w.serving(), answers: map[uint64]cluster.Response{}}
	w.watch = func(_ cluster.NodeName, a agent.Action) {
		if a, ok := a.(agent.Answer); ok {
			m.answers[a.Response.ID] = a.Response
		}
	}
	return m
}

// order gives the first primary a command, and returns its id.
func (m *meeting) order(r cluster.Request) uint64 {
	r.ID = m.nextUID()
	m.primary.life.post(agent.Requested{Request: r})
	return r.ID
}

func (m *meeting) await(what string, holds func() bool) {
	m.t.Helper()
	if ok, err := m.Until(3*time.Minute, holds); !ok || err != nil {
		m.t.Fatalf("seed %d: waiting for %s: %v\n%s", m.opt.Seed, what, err, m.Tail())
	}
}

func (m *meeting) answer(id uint64) cluster.Response {
	m.t.Helper()
	m.await("an answer", func() bool { return m.answers[id].ID == id })
	return m.answers[id]
}

func (m *meeting) expect(id uint64, part string) {
	m.t.Helper()
	if a := m.answer(id); !strings.Contains(a.Msg, part) {
		m.t.Fatalf("seed %d: want %q, and the answer is %+v\n%s", m.opt.Seed, part, a, m.Tail())
	}
}

func (m *meeting) status() cluster.Status { return m.primary.life.m.Status() }

func (m *meeting) beginRestart() uint64 {
	m.t.Helper()
	id := m.order(cluster.Request{Op: cluster.OpRestart})
	m.await("the restart", func() bool { return m.primary.life.m.View().State.Restarting() })
	return id
}

// TestUpgradeMeetsRestart: the upgrade is refused, and works once the restart has ended.
func TestUpgradeMeetsRestart(t *testing.T) {
	for seed := range uint64(3) {
		m := newMeeting(t, seed+1)
		restart := m.beginRestart()
		m.expect(m.order(cluster.Request{Op: cluster.OpUpgrade}), "a rolling restart is in progress")
		m.expect(restart, "Postgres was restarted on")
		upgraded(t, m.World)
	}
}

// TestRestoreMeetsRestart: the restart waits for the restore, so the restore must not wait for the restart.
func TestRestoreMeetsRestart(t *testing.T) {
	for seed := range uint64(3) {
		m := newMeeting(t, seed+1)
		old := m.check.newest.System
		m.mayLose = true
		restore := m.order(restoreRequest)
		m.await("the restore", func() bool { return m.status().Restoring != "" })
		restart := m.beginRestart()
		if m.status().Restoring == "" {
			t.Fatalf("seed %d: the restore has ended before the restart began", m.opt.Seed)
		}
		m.expect(restore, "the data is restored")
		m.answer(restart)
		if expectOneSystem(t, m.World) == old {
			t.Errorf("seed %d: the old data serves\n%s", m.opt.Seed, m.Tail())
		}
	}
}

// TestRestoreMeetsScheduledSwitchover: a timer does not end a restore.
func TestRestoreMeetsScheduledSwitchover(t *testing.T) {
	const at = 5000
	for seed := range uint64(3) {
		m := newMeeting(t, seed+1)
		m.expect(m.order(cluster.Request{Op: cluster.OpSwitchover, At: at}), "is scheduled")
		m.mayLose = true
		restore := m.order(restoreRequest)
		m.await("the restore", func() bool { return m.status().Restoring != "" })
		m.primary.life.post(agent.WallClock{UnixMS: at})
		m.expect(restore, "the data is restored")
		expectOneSystem(t, m.World)
	}
}

// TestUpgradeMeetsSwitchover: an upgrade that becomes ready does not take the place of a switchover, whose operator would
// never get an answer.
func TestUpgradeMeetsSwitchover(t *testing.T) {
	for seed := range uint64(3) {
		// The same seed runs twice. The first run shows when the upgrade becomes ready.
		rehearsal := newMeeting(t, seed+1)
		var readyAt time.Duration
		rehearsal.watch = func(_ cluster.NodeName, a agent.Action) {
			if run, ok := a.(agent.Run); ok && run.Task.Kind == agent.TaskCheckpoint {
				readyAt = rehearsal.now
			}
		}
		rehearsal.order(cluster.Request{Op: cluster.OpUpgrade})
		rehearsal.await("the checkpoint", func() bool { return readyAt != 0 })

		m := newMeeting(t, seed+1)
		upgrade := m.order(cluster.Request{Op: cluster.OpUpgrade})
		m.mustRun(t, readyAt-m.now-5*time.Millisecond)
		m.expect(m.order(cluster.Request{Op: cluster.OpSwitchover}), "is the primary now")
		m.expect(upgrade, "a change of primary is in progress")
		healthy(t, m.World, time.Minute)
		if m.major() != oldMajor {
			t.Errorf("seed %d: the data is upgraded\n%s", m.opt.Seed, m.Tail())
		}
	}
}
