// SPDX-License-Identifier: Apache-2.0

package node

import (
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl"
)

func TestCatchUpShortensStall(t *testing.T) {
	const committed, stallBegan = 100, time.Minute
	resent := func(pid int, written cluster.LSN) pgctl.Sender {
		return pgctl.Sender{App: "pg2", Pid: pid, SyncState: "potential", Write: written, Flush: committed}
	}
	learner := func(written cluster.LSN) pgctl.Sender {
		return pgctl.Sender{App: "pg4", Pid: 4, SyncState: "async", Write: written, Flush: written}
	}
	ahead := pgctl.Sender{App: "pg3", Pid: 3, SyncState: "quorum", Write: 200, Flush: 200}
	type polls [][]pgctl.Sender // a second apart
	for name, c := range map[string]struct {
		need  int
		polls polls
		want  time.Duration
	}{
		"the segment is sent again": {1, polls{{resent(1, 100)}, {resent(1, 10)}, {resent(1, 20)}, {resent(1, 30)}}, 0},
		"that stops":                {1, polls{{resent(1, 10)}, {resent(1, 20)}, {resent(1, 20)}, {}}, 2 * time.Second},
		"no WAL arrives":            {1, polls{{resent(1, 90)}, {}, {resent(2, 100)}, {resent(2, 100)}}, 4 * time.Second},
		"it never gets further":     {1, polls{{resent(1, 10)}, {resent(1, 30)}, {resent(2, 100)}, {resent(2, 10)}, {resent(2, 30)}}, 3 * time.Second},
		"it gets further next time": {1, polls{{resent(1, 10)}, {resent(1, 30)}, {resent(2, 100)}, {resent(2, 10)}, {resent(2, 40)}}, 0},
		"only a learner advances":   {1, polls{{learner(90)}, {learner(110)}}, 2 * time.Second},
		"one of two needed":         {2, polls{{resent(1, 10)}, {resent(1, 20)}}, 2 * time.Second},
		"and the other is ahead":    {2, polls{{resent(1, 10), ahead}, {resent(1, 20), ahead}}, 0},
		"which alone is not enough": {2, polls{{resent(1, 10), ahead}, {resent(1, 10), ahead}}, 2 * time.Second},
	} {
		var all catchUps
		var got time.Duration
		for i, senders := range c.polls {
			stall := time.Duration(i+1) * time.Second
			got = all.shorten(stall, stallBegan+stall, c.need, senders, committed)
		}
		if got != c.want {
			t.Errorf("%s: stalled for %s, want %s", name, got, c.want)
		}
		if all.shorten(0, time.Hour, c.need, nil, committed); all != nil {
			t.Errorf("%s: the next stall would begin with %v", name, all)
		}
	}
}
