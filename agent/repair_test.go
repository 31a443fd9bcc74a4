// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// TestRepairCostsNothing: a damaged primary with a clean standby stops only if that loses nothing (PROTOCOL 24.5.a).
func TestRepairCostsNothing(t *testing.T) {
	const plain, forced = "`pgquorum switchover`", "`pgquorum switchover --may-lose-slots`"
	for name, c := range map[string]struct {
		slots           Result
		newSlot, manual bool
		trial           CopyTrial
		notReplicated   []string
		index, advice   string
	}{
		"nothing to lose":        {},
		"a synchronized slot":    {slots: Result{Slots: []string{"synced"}}},
		"an unsynchronized slot": {slots: Result{Slots: []string{"cdc"}}, advice: forced},
		"no failover slot":       {slots: Result{Ending: []string{"cdc"}}, advice: forced},
		"a slot not listed yet":  {newSlot: true, advice: forced},
		"an unlogged table":      {trial: CopyTrial{Takes: time.Second}},
		"a large one":            {trial: CopyTrial{Takes: time.Minute}, advice: "`pgquorum switchover --may-lose-unlogged`"},
		"an unreplicated index":  {notReplicated: []string{"bm25"}, advice: plain},
		"manual":                 {manual: true, advice: plain},
		"a damaged index":        {manual: true, index: "public.secret", advice: "`REINDEX INDEX public.secret`"},
	} {
		t.Run(name, func(t *testing.T) {
			l, standby := newPrimary(t), cluster.Status{Synced: []string{"synced"}, Repair: cluster.Repair{Clean: true}}
			c.slots.Decoding = true
			l.advance(maintenanceInterval+maintenanceInterval/2, standby, c.slots)
			l.m.opt.Rejoin, l.m.image.notReplicated = cluster.Rejoin{NoClone: c.manual, NoRewind: c.manual}, c.notReplicated
			l.step(ScrubSeen{Damage: cluster.Pages{{File: "base/5/9", Index: c.index}}})
			if c.newSlot {
				c.slots.Ending = []string{"cdc"}
			}
			if c.newSlot || l.m.tasks.inForeground(TaskCheckpoint) {
				l.finishTask(TaskCheckpoint, Result{CopyTrial: c.trial})
			}
			l.advance(5*time.Second, standby, c.slots)
			if stopped := l.latestTask(TaskSwitchover) != nil; stopped != (c.advice == "") {
				t.Fatalf("Postgres is stopped: %t", stopped)
			}
			p := l.m.Status().Problems.With("data_damaged")[0]
			if !strings.Contains(p.String(), c.advice) || strings.Contains(p.Public().String(), "secret") {
				t.Errorf("%#v", p)
			}
		})
	}
}
