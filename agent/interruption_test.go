// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"cmp"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

func isResumed(c cluster.Command) bool { return c.Resumed != nil }

// TestRestartedNodeRecordsItsOutage: when all nodes stop and the primary returns, no election records that.
func TestRestartedNodeRecordsItsOutage(t *testing.T) {
	for name, c := range map[string]struct {
		level    int
		served   int64
		stopped  time.Duration
		recorded bool
	}{
		"after a shutdown":    {cluster.Level, 1, 20 * time.Second, true},
		"after a crash":       {cluster.Level, 1, 0, true},
		"the first admission": {cluster.Level, 0, time.Second, false},
		"at an older level":   {cluster.LevelInterruptions - 1, 1, time.Second, false},
	} {
		st := healthyState()
		st.Level, st.Epochs[1].Served = c.level, c.served
		p := startPrimary(t, newHarness(t, 1, st, func(o *Options) { o.LastServed, o.StoppedFor = true, c.stopped })).proposed(isResumed)
		if (p != nil) != c.recorded {
			t.Errorf("%s: recorded: %t", name, p != nil)
		} else if p != nil && (p.Resumed.Cause != cluster.NodeRestarted || (p.Resumed.ForMS == 0) != (c.stopped == 0) || p.Resumed.ForMS/1000 != int64(c.stopped.Seconds())) {
			t.Errorf("%s: %+v", name, p.Resumed)
		}
	}
}

// TestLapsedLeaseIsRecordedOnce: a lost proposal is repeated, with the same times.
func TestLapsedLeaseIsRecordedOnce(t *testing.T) {
	l := newPrimary(t)
	l.now += 3 * time.Second
	if l.step(Tick{}); l.m.serves() {
		t.Fatal("the lease has not lapsed")
	}
	serve := func(d time.Duration) *cluster.Command {
		l.grantLeases()
		var last *cluster.Command
		for end := l.now + d; l.now < end; {
			l.now, l.all = l.now+Beat, nil
			l.step(Tick{})
			l.grantLeases()
			last = cmp.Or(l.proposed(isResumed), last)
		}
		if !l.m.serves() {
			t.Fatal("the primary has not resumed")
		}
		return last
	}
	if serve(lapseQuiet/2) != nil || serve(lapseQuiet) == nil {
		t.Fatal("it is not proposed once the lease has held for a while")
	}
	p := serve(5 * time.Second)
	if p == nil || p.Resumed.Cause != cluster.LeaseLapsed || p.Resumed.ForMS/1000 != 3 || p.Resumed.AgoMS < lapseQuiet.Milliseconds() {
		t.Fatalf("proposed %+v", p)
	}
	l.apply(*p)
	if p = serve(5 * time.Second); p != nil {
		t.Errorf("it is proposed again: %+v", p.Resumed)
	}
}

// TestEndedSessionsAreRecorded: the history has the loss of a gateway, which is no outage.
func TestEndedSessionsAreRecorded(t *testing.T) {
	l, cause := newPrimary(t), cluster.GatewayGone("db", 8)
	l.step(SessionsEnded{Cause: cause})
	if p := l.proposed(isResumed); p == nil || p.Resumed.Cause != cause || cause.IsOutage() {
		t.Errorf("proposed %+v", p)
	}
}
