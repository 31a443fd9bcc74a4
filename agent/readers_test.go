// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
)

func TestLagClock(t *testing.T) {
	var c lagClock
	expect := func(what string, now, want int) {
		t.Helper()
		if got := int(c.age(time.Duration(now) * time.Second).Seconds()); !c.known || got < want || got > want*11/10 {
			t.Errorf("%s: %d s (known: %v), want %d s", what, got, c.known, want)
		}
	}
	c.hear(time.Second, 1, 100)
	if c.replay(1, 99); c.known {
		t.Error("the lag is known before replay has reached a position that was heard")
	}
	c.replay(1, 100)
	expect("in sync", 1, 0)
	expect("cut off", 60, 59)
	c.hear(60*time.Second, 1, 200)
	expect("linked again", 60, 59)
	for s := 61; s <= 1000; s++ {
		c.hear(time.Duration(s)*time.Second, 1, cluster.LSN(s*10))
	}
	if c.replay(1, 9000); len(c.marks) > maxLagMarks {
		t.Errorf("%d marks", len(c.marks))
	}
	expect("far behind", 1000, 99)
	c.hear(1001*time.Second, 2, 9500)
	c.replay(1, 20000)
	expect("on a timeline that has ended", 1001, 100)
	c.replay(2, 9500)
	expect("on the new one", 1001, 0)
}

// TestRestartAwaitsReaders: a standby announces its restart, and stops when its readers have moved or had their time.
func TestRestartAwaitsReaders(t *testing.T) {
	for _, left := range []int{0, 1} {
		l := newStandby(t)
		l.step(OpenTransactions{Readers: 2})
		l.giveTurn(2)
		if s := l.m.Service(); l.latestTask(TaskStop) != nil || s.Reads || s.Standby.State != view.StandbyLeaving {
			t.Fatalf("it has stopped, or gateways receive %+v", s)
		}
		l.now += time.Duration(left) * maxClientHold
		if l.step(OpenTransactions{Readers: left}); l.latestTask(TaskStop) == nil {
			t.Errorf("no stop with %d readers", left)
		}
	}
}
