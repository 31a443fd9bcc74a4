// SPDX-License-Identifier: Apache-2.0

package api

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/api/verdict"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
)

func TestVerdicts(t *testing.T) {
	var b strings.Builder
	for _, s := range situations() {
		v := verdict.Of(Public(s.view))
		fmt.Fprintf(&b, "%s\n  %s: %s\n", s.name, v.Level, v.Headline)
	}
	golden(t, "testdata/verdicts.txt", b.String())
}

// TestPlannedWorkHidesNoFailure: an election is calm only while it is a planned one that goes well.
func TestPlannedWorkHidesNoFailure(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*view.View)
		want   verdict.Level
	}{
		"switchover":  {func(*view.View) {}, verdict.Planned},
		"it hangs":    {func(v *view.View) { v.Time = v.Time.Add(plannedPatience) }, verdict.Critical},
		"a node dies": {func(v *view.View) { v.Peers[1].Linked = false }, verdict.Critical},
		"crash":       {func(v *view.View) { v.State.Election.Cause = cluster.CausePgDown }, verdict.Critical},
	} {
		v := onStandby()
		v.Time, v.State.Phase = time.Unix(1700000300, 0), cluster.PhaseElecting
		v.State.Election = cluster.Election{Epoch: 3, Cause: cluster.CauseSwitchover, Down: v.Time.UnixMilli()}
		c.change(v)
		if got := verdict.Of(Status(v)); got.Level != c.want || !strings.HasPrefix(got.Backups, "last known") {
			t.Errorf("%s: %+v", name, got)
		}
	}
}

func TestSlowPrimaryIsNoCrash(t *testing.T) {
	v := onPrimary()
	v.State.Epochs[1].Cause = cluster.CausePgDown
	v.State.History = []cluster.DecisionRecord{{Epoch: 2, What: "begin_election", Detail: "postgres_down: pg2: handed over: it was slow"}}
	if d := Status(v); !d.Changes[1].Planned || d.History[0].Detail != "switchover: pg2: handed over: it was slow" {
		t.Errorf("%+v %+v", d.Changes, d.History)
	}
}

// TestOneMachine: it is said only on evidence, and changes neither the verdict nor the key redundant.
func TestOneMachine(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*view.View)
		want   string
	}{
		"all":                      {func(*view.View) {}, "[one_machine local_backups]"},
		"backups elsewhere":        {func(v *view.View) { v.Local.Archive.OnDisk = false }, "[one_machine]"},
		"a standby elsewhere":      {func(v *view.View) { v.Peers[0].Kernel = "b" }, "[]"},
		"a standby does not tell":  {func(v *view.View) { v.Peers[1].Kernel = "" }, "[]"},
		"no node tells":            {func(v *view.View) { v.Kernel, v.Peers[0].Kernel, v.Peers[1].Kernel = "", "", "" }, "[]"},
		"a read replica elsewhere": {func(v *view.View) { v.State.Members[2].Learner, v.Peers[1].Kernel = true, "b" }, "[]"},
		"a witness elsewhere":      {func(v *view.View) { v.State.Members[2].Witness, v.Peers[1].Kernel = true, "b" }, "[one_machine local_backups]"},
	} {
		v := onPrimary()
		v.Kernel, v.Peers[0].Kernel, v.Peers[1].Kernel, v.Local.Archive.OnDisk = "a", "a", "a", true
		c.change(v)
		d := Public(v)
		if got := fmt.Sprint(d.Risks); got != c.want || !d.Redundant || len(d.Problems) > 0 || verdict.Of(d).Level != verdict.Healthy {
			t.Errorf("%s: %s, redundant %t, %v", name, got, d.Redundant, d.Problems)
		}
	}
}
