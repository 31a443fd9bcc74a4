// SPDX-License-Identifier: Apache-2.0

package node

import (
	"strconv"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl"
)

// Unacknowledged commits count as stalled since the last progress, even if the WAL senders exit one at a time.
func TestCommitStall(t *testing.T) {
	at := func(flushes ...cluster.LSN) (list []pgctl.Sender) {
		for i, f := range flushes {
			list = append(list, pgctl.Sender{App: strconv.Itoa(i), Flush: f, SyncState: "quorum"})
		}
		return append(list, pgctl.Sender{Flush: 1000 + cluster.LSN(len(flushes)), SyncState: "async"}) // in no list
	}
	var stall commitStall
	for _, tt := range []struct {
		now     time.Duration
		waiting int
		senders []pgctl.Sender
		want    time.Duration
	}{
		{1 * time.Second, 0, at(100, 90), 0},
		{2 * time.Second, 3, at(100, 90), time.Second},
		{3 * time.Second, 3, at(120, 90), 0}, // progress
		{7 * time.Second, 3, at(90), 4 * time.Second},
		{8 * time.Second, 3, at(), 5 * time.Second},
		{9 * time.Second, 3, at(120), 6 * time.Second}, // back, with what it had
		{10 * time.Second, 3, at(121), 0},
		{14 * time.Second, 0, at(121), 0}, // no client has waited for a while
		{15 * time.Second, 1, at(121), time.Second},
		{18 * time.Second, 1, at(121), 4 * time.Second},
		{20 * time.Second, 0, at(121), 6 * time.Second}, // they have only given up
		{22 * time.Second, 1, at(121), 8 * time.Second},
		{23 * time.Second, 1, at(500), 0},
		{30 * time.Second, 1, at(500), 0}, // the standbys have flushed everything, so clients wait for something else
	} {
		if got := stall.update(tt.now, tt.waiting, 1, tt.senders, 500); got != tt.want {
			t.Errorf("at %s: stuck for %s, want %s", tt.now, got, tt.want)
		}
	}
}

// If two standbys must acknowledge a commit, a flush by only one of them is not progress.
func TestCommitStallWithTooFewStandbys(t *testing.T) {
	at := func(flushes ...cluster.LSN) (list []pgctl.Sender) {
		for i, f := range flushes {
			list = append(list, pgctl.Sender{App: strconv.Itoa(i), Flush: f, SyncState: "quorum"})
		}
		return list
	}
	var stall commitStall
	for i, tt := range []struct {
		senders []pgctl.Sender
		want    time.Duration
	}{
		{at(100, 100, 90), 0},
		{at(110, 100), 1 * time.Second},
		{at(120), 2 * time.Second},
		{at(130), 3 * time.Second},
		{at(130, 130), 0},
	} {
		if got := stall.update(time.Duration(i+1)*time.Second, 3, 2, tt.senders, 500); got != tt.want {
			t.Errorf("step %d: stuck for %s, want %s", i, got, tt.want)
		}
	}
}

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
		stall := commitStall{since: stallBegan, committed: committed}
		var got time.Duration
		for i, senders := range c.polls {
			got = stall.update(stallBegan+time.Duration(i+1)*time.Second, 1, c.need, senders, 500)
		}
		if got != c.want {
			t.Errorf("%s: stalled for %s, want %s", name, got, c.want)
		}
		if stall.update(time.Hour, 0, c.need, nil, 500); len(stall.standbys) > 0 {
			t.Errorf("%s: the next stall would begin with %v", name, stall.standbys)
		}
	}
}
