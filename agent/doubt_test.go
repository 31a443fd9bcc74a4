// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// untilAccused lets time pass in which the standby hears c but not the primary. It returns how long it takes until its
// status reports a lapsed lease.
func (l *harness) untilAccused() time.Duration {
	l.t.Helper()
	began := l.now
	for l.m.Status().GrantAgeMS < l.st.LeaseMS {
		if l.now > began+time.Minute {
			l.t.Fatal("it never accuses the primary")
		}
		l.now += Beat
		l.receive(3, cluster.Envelope{Status: &cluster.Status{Epoch: 2}})
	}
	return l.now - began
}

func (l *harness) renew() {
	l.receive(1, cluster.Envelope{Renew: &cluster.Renew{Epoch: 2, T0: 1, LeaseMS: 2000, Config: 1}})
}

// stall has PID 1 stand still.
func (l *harness) stall(d time.Duration) {
	l.now += d
	l.out = l.m.StepAfter(l.now, d, Tick{})
	l.all = append(l.all, l.out...)
}

// TestVoterDoubtsItself: silence counts against the primary only while the voter ran and heard somebody (PROTOCOL 5.10).
func TestVoterDoubtsItself(t *testing.T) {
	for what, c := range map[string]struct {
		before      func(*harness)
		least, most time.Duration
	}{
		"quiet":       {func(*harness) {}, 1900 * time.Millisecond, 2100 * time.Millisecond},
		"short stall": {func(l *harness) { l.stall(300 * time.Millisecond) }, 2100 * time.Millisecond, 2500 * time.Millisecond},
		"long stall":  {func(l *harness) { l.stall(time.Hour) }, 3 * time.Second, 3100 * time.Millisecond},
		"many stalls": {func(l *harness) {
			for range 10 {
				l.stall(time.Second)
				l.renew()
			}
		}, 8 * time.Second, 10 * time.Second},
		"heard nobody": {func(l *harness) { l.now += 5 * time.Second; l.step(Tick{}) }, 3 * time.Second, 3200 * time.Millisecond},
		"a second after a stall": {func(l *harness) {
			l.stall(time.Hour)
			l.now += time.Second
			l.renew()
		}, 1900 * time.Millisecond, 2100 * time.Millisecond},
	} {
		l := newStandby(t)
		l.renew()
		c.before(l)
		if got := l.untilAccused(); got < c.least || got > c.most {
			t.Errorf("%s: accuses after %s, want %s to %s", what, got, c.least, c.most)
		}
	}
}

// TestDoubtLeavesReportsAlone: the lease wait rests on the true age of the last grant (PROTOCOL 4.4).
func TestDoubtLeavesReportsAlone(t *testing.T) {
	l := newHarness(t, 2, healthyState(), nil)
	l.renew()
	l.stall(5 * time.Second)
	if age := l.reportAfterFence().GrantAge(); age < 5*time.Second || age > 5100*time.Millisecond {
		t.Errorf("reports a grant of %s ago", age)
	}
}

// TestStallIsNoHang: Postgres has not hung for the time in which the whole node stood still.
func TestStallIsNoHang(t *testing.T) {
	l := newStandby(t)
	l.stall(20 * time.Second)
	l.step(Unanswered{For: 20 * time.Second})
	if why := l.m.Status().StuckWhy; why != "" {
		t.Error(why)
	}
	l.now += 3 * time.Second
	l.step(Observed{PG: Facts{Hung: 23 * time.Second}})
	if got := l.m.pg.Hung; got < 2900*time.Millisecond || got > 3100*time.Millisecond {
		t.Errorf("the disk has hung for %s", got)
	}
}

// TestPausesAreBounded: a node that stalls all the time remembers a limited number of pauses, so its timeouts end.
func TestPausesAreBounded(t *testing.T) {
	l := newStandby(t)
	began := l.now
	for range 10 * maxPauses {
		l.stall(time.Second)
	}
	if n, d := len(l.m.doubts.pauses), l.m.watched(began); n != maxPauses || d < 9*maxPauses*time.Second {
		t.Errorf("%d pauses, and %s count", n, d)
	}
}
