// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// TestResumeOutsideSet: if somebody has paused its replay, a node streams again all the same when it has to come back into the
// durability set or become a voter (PROTOCOL 5.5.g).
func TestResumeOutsideSet(t *testing.T) {
	for _, voter := range []bool{true, false} {
		st := healthyState()
		st.D.Set = []cluster.Incarnation{1, 3}
		if !voter {
			st.Configs[0].Voters, st.Members[1].Voter = st.D.Set, false
		}
		l := newHarness(t, 2, st, nil)
		l.finishTask(TaskLook, Result{Disk: cluster.DiskPresent, System: 7, DiskTL: 2, HighestTL: 2, Known: true, Position: cluster.Position{Timeline: 2, LSN: 0x2000}})
		l.finishTask(TaskRecovery, Result{})
		seen := Observed{PG: Facts{Running: true, Position: cluster.Position{Timeline: 2, LSN: 0x2000}}}
		l.step(seen)
		l.receive(1, cluster.Envelope{AttachOK: &cluster.AttachOK{Epoch: 2, Timeline: 2, Port: 5432, App: "b"}})
		l.finishTask(TaskOrder, Result{})
		l.now += time.Second
		l.step(seen)
		l.step(Tick{})
		if l.latestTask(TaskResume) == nil {
			t.Errorf("voter %v: replay is not resumed", voter)
		}
	}
}
