// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"testing"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
)

// TestHandoverLog: a run has handed over only if it has stopped in order, and a primary serves with all its WAL (PROTOCOL 16.13.b).
func TestHandoverLog(t *testing.T) {
	at := func(timeline cluster.Timeline, lsn cluster.LSN) cluster.Position {
		return cluster.Position{Timeline: timeline, LSN: lsn}
	}
	serves := func(e cluster.Epoch, run int64, elected cluster.Position) view.Service {
		return view.Service{Epoch: e, Writes: true, Run: run, Elected: elected}
	}
	first := serves(4, 1, at(1, 10))
	stopped := view.Service{Epoch: 4, Stopped: view.PlannedStop{Epoch: 4, Run: 1, End: at(3, 50)}}
	stoppedLater := view.Service{Epoch: 4, Stopped: view.PlannedStop{Epoch: 4, Run: 2, End: at(3, 50)}}
	foreign := serves(5, 7, at(3, 50))
	foreign.Cluster = "another"
	type reports = []view.Service
	for name, c := range map[string]struct {
		reports reports
		want    bool
	}{
		"a switchover":                  {reports{stopped, serves(5, 7, at(3, 50))}, true},
		"whose reports overtake":        {reports{serves(5, 7, at(3, 50)), stopped}, true},
		"and a crash after it":          {reports{stopped, serves(5, 7, at(3, 50)), serves(6, 8, at(5, 60))}, true},
		"a restart in place":            {reports{stopped, serves(4, 2, at(1, 10))}, true},
		"no next primary yet":           {reports{stopped}, false},
		"a target without the end":      {reports{stopped, serves(5, 7, at(3, 49)), serves(6, 8, at(5, 60))}, false},
		"a target that never serves":    {reports{stopped, {Epoch: 5}, serves(6, 8, at(3, 49))}, false},
		"other data":                    {reports{stopped, serves(5, 7, at(4, 60))}, false},
		"another cluster":               {reports{stopped, foreign}, false},
		"a crash":                       {reports{serves(5, 7, at(3, 50))}, false},
		"a crash before the switchover": {reports{serves(4, 2, at(1, 10)), stoppedLater, serves(5, 7, at(3, 50))}, false},
		"a target that does not tell":   {reports{stopped, {Epoch: 5, Writes: true}}, false},
	} {
		var log handoverLog
		var primary view.Service
		for _, s := range append(reports{first}, c.reports...) {
			if s.Writes {
				primary = s
			} else if s.Epoch >= primary.Epoch {
				primary = view.Service{}
			}
			log.learn(s, primary)
		}
		if got := log.isComplete(runOf(first)); got != c.want {
			t.Errorf("%s: handed over %t", name, got)
		}
	}
}

func TestHandoverIsExpectedUntilCalledOff(t *testing.T) {
	var log handoverLog
	serves, holds := view.Service{Epoch: 1, Writes: true, Run: 1}, view.Service{Epoch: 1, Holds: true, Run: 1}
	for i, c := range []struct {
		report view.Service
		want   bool
	}{{serves, false}, {holds, true}, {serves, false}, {holds, true}, {view.Service{Epoch: 1}, true}, {view.Service{Epoch: 1, Writes: true, Run: 2}, true}} {
		if log.learn(c.report, view.Service{}); log.expects(runOf(serves)) != c.want {
			t.Errorf("after report %d, a handover is expected: %t", i, !c.want)
		}
	}
	if log.learn(view.Service{Epoch: 1, Holds: true}, view.Service{}); log.expects(primaryRun{}) {
		t.Error("a handover is expected of a node that reports no run")
	}
}
