// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"testing"
	"testing/synctest"
	"time"
)

// TestOthersWaitWhileMoversAdvance: a commit would end the listeners that are still in the queue (PROTOCOL 16.20).
func TestOthersWaitWhileMoversAdvance(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		waiter := &clientSession{wake: make(chan struct{}, 1)}
		g := New(Options{})
		g.primarySince, g.sessions[""] = time.Now(), waiter
		holds := func() bool { return g.withTable(func(*routingTable) bool { return g.awaitsMovers() }) }
		var movers []*clientSession
		for i := range 12 {
			movers = append(movers, &clientSession{g: g})
			movers[i].setMover(true)
		}
		for i := range 10 {
			if time.Sleep(maxMoverWait / 2); !holds() {
				t.Fatalf("the others go on before mover %d", i+1)
			}
			movers[i].endMove()
		}
		stalledAt := time.Now()
		if <-waiter.wake; holds() || time.Since(stalledAt) != maxMoverWait {
			t.Errorf("movers that hang have held up the others for %s", time.Since(stalledAt))
		}
		if movers[10].endMove(); holds() {
			t.Error("the others are held a second time")
		}
	})
}

func TestWaitForMoversIsBounded(t *testing.T) {
	var w moverWait
	since := time.Now()
	now := since
	for left := 1000; w.count(left, since, now) || w.holds(since, now); left-- {
		now = now.Add(maxMoverWait / 2)
	}
	if took := now.Sub(since); took != maxMoversWait {
		t.Errorf("clients have waited for %s", took)
	}
}

// TestProgressOfAllGateways: a node tells the slowest gateway's step, and the others' movers. One of 0.4.0 reports neither.
func TestProgressOfAllGateways(t *testing.T) {
	a, b, old := &linkedGateway{}, &linkedGateway{}, &linkedGateway{}
	h := &NodeServer{links: map[*linkedGateway]bool{a: true, b: true, old: true}}
	expect := func(drains bool, want handoverProgress) {
		t.Helper()
		if got := h.progressFor(a, drains); got != want {
			t.Errorf("the gateway hears %+v, want %+v", got, want)
		}
	}
	h.recordProgress(a, handoverProgress{stepHeld, 2}, 1)
	h.recordProgress(b, handoverProgress{stepIdle, 3}, 1)
	h.recordProgress(old, handoverProgress{}, 1)
	expect(true, handoverProgress{stepWorking, 3})
	h.recordProgress(old, handoverProgress{}, 0)
	expect(true, handoverProgress{stepIdle, 3})
	h.recordProgress(b, handoverProgress{stepHeld, 1}, 1)
	expect(true, handoverProgress{stepHeld, 1})
	expect(false, handoverProgress{stepWorking, 1})
}
