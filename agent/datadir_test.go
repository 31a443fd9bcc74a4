// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
)

// TestForeignTimeline: data on a timeline that no election assigned does not count, and is replaced by a clone. This
// also holds if somebody promoted Postgres while PID 1 was down (PROTOCOL 5.5.h).
func TestForeignTimeline(t *testing.T) {
	for _, c := range []struct {
		control, end cluster.Timeline
		foreign      bool
	}{{2, 2, false}, {1, 1, false}, {2, 3, true}, {3, 3, true}, {2, 4, false}} {
		l := newHarness(t, 2, healthyState(), nil)
		l.finishTask(TaskInspect, Result{
			Disk: cluster.DiskPresent, System: 7, DiskTL: c.control, HighestTL: c.end, Known: true, Position: cluster.Position{Timeline: c.end, LSN: 0x3000},
		})
		if e := l.m.node.end; (e.quality == endForeign) != c.foreign || e.known() == c.foreign {
			t.Errorf("control file on %d, end on %d: quality %d", c.control, c.end, e.quality)
		}
	}
}

// TestForeignFloor: a node may have acknowledged all WAL that it had before somebody promoted it. Its clone does not
// count until it has that WAL again (PROTOCOL 8.4).
func TestForeignFloor(t *testing.T) {
	at := func(tl cluster.Timeline, lsn cluster.LSN) cluster.Position {
		return cluster.Position{Timeline: tl, LSN: lsn}
	}
	elected := healthyState().Epochs[1].Elected
	for _, c := range []struct {
		history cluster.History
		floor   cluster.Position
	}{
		{cluster.History{{Timeline: 1, Switch: elected.LSN}, {Timeline: 2, Switch: 0x2f00}}, at(2, 0x2f00)},
		{cluster.History{{Timeline: 1, Switch: elected.LSN - 1}}, at(1, elected.LSN-1)},
		{cluster.History{{Timeline: 1, Switch: 0x2f00}}, elected}, // its WAL after the start of the epoch is void
		{nil, at(2, 0x3000)},
	} {
		l := newHarness(t, 2, healthyState(), nil)
		l.finishTask(TaskInspect, Result{
			Disk: cluster.DiskPresent, System: 7, DiskTL: 3, HighestTL: 3, Known: true, Position: at(3, 0x3000), History: c.history,
		})
		if got := l.m.newFloor(); got != c.floor {
			t.Errorf("promoted after %v: the clone counts from %s, not from %s", c.history, got, c.floor)
		}
	}
}

// TestShortPromotion: data that has lost WAL before the elected position does not count, unless it is the only copy
// (PROTOCOL 5.6.h).
func TestShortPromotion(t *testing.T) {
	elected := healthyState().Epochs[1].Elected
	short, ahead := cluster.Position{Timeline: 1, LSN: elected.LSN - 8}, cluster.Position{Timeline: 2, LSN: elected.LSN + 100}
	for what, c := range map[string]struct {
		self   cluster.Incarnation
		end    cluster.Position
		fork   cluster.LSN
		alone  bool
		later  int // 1: the next election is open; 2: another node is promoted
		counts bool
	}{
		"promoted at the right place":                 {self: 1, end: ahead, fork: elected.LSN, counts: true},
		"promoted too early":                          {self: 1, end: ahead, fork: short.LSN},
		"killed before its first record":              {self: 1, end: short},
		"and inspects while the election is open":     {self: 1, end: short, later: 1},
		"and inspects after the next election":        {self: 1, end: short, later: 2},
		"killed before it was promoted":               {self: 1, end: elected, later: 1, counts: true},
		"followed a node that was promoted too early": {self: 2, end: ahead, fork: short.LSN},
		"a standby that is behind":                    {self: 2, end: short, counts: true},
		"the only copy":                               {self: 1, end: ahead, fork: short.LSN, alone: true, counts: true},
	} {
		st := healthyState()
		st.Phase, st.Epochs[1].Promoted = cluster.PhasePromoting, false
		if c.alone {
			st.D = cluster.Durability{Mode: st.D.Mode, Set: []cluster.Incarnation{1}}
		}
		r := Result{Disk: cluster.DiskPresent, System: 7, DiskTL: 1, HighestTL: 2, Known: true, Position: c.end}
		if c.fork != 0 {
			r.History = cluster.History{{Timeline: 1, Switch: c.fork}}
		}
		if c.later == 2 {
			st.Epochs = append(st.Epochs, cluster.EpochRecord{Epoch: 3, Primary: 3, Timeline: 4, Elected: elected, Switch: elected.LSN, Promoted: true})
		}
		l := newHarness(t, c.self, st, nil)
		if c.later == 1 {
			l.beginElection(cluster.CausePgDown)
		}
		l.m.recordDataDir(r)
		if n := l.m.node; (n.end.known() && n.floor.Compare(n.end.pos) <= 0) != c.counts || !c.counts && n.floor != elected {
			t.Errorf("%s: quality %d, floor %s", what, n.end.quality, n.floor)
		}
	}
}
