// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"cmp"
	"slices"
	"time"
)

// Before a primary stops on purpose, it "drains": open transactions finish, and gateways hold all other messages. This file
// gets the sessions ready in that time. It has each one "inspected", by a query for its state (inspect.go), and has its advisory
// locks taken at the next primary (locks.go).
//
// A "listener" is a session with LISTEN. It can move only if no transaction commits between its last inspection and its
// LISTEN on the next primary, since that might have notified it. So it is inspected when every gateway has ended its work,
// and is resumed before any goes on (movers.go). Gateways do not know of each other: each reports its drainStep, and the
// primary's node tells them the lowest (PROTOCOL 16.20).

// finishTimeout is how long sessions may work on in a switchover before listeners are inspected, if the primary waits a second.
const finishTimeout = 800 * time.Millisecond

// drainStep is how far a gateway's clients have come to rest. The values are part of the link's protocol.
type drainStep uint8

const (
	stepWorking drainStep = iota // a transaction is open, or the gateway has not heard of the drain
	stepIdle                     // none is open, but a session that finishes its work may begin one
	stepHeld                     // none will begin
)

// drainStep returns the step that the gateway reports. The caller holds g.mu.
func (g *Gateway) drainStep() drainStep {
	if !g.primaryDraining.Load() {
		return stepWorking
	}
	for _, cs := range g.sessions {
		if at := cs.at.Load(); at != nil && !at.reads && cs.inTransaction.Load() {
			return stepWorking
		}
	}
	if g.finishing > 0 {
		return stepIdle
	}
	return stepHeld
}

// unprepared reports whether a switchover would have to wait for a drain's run. The caller holds g.mu.
func (g *Gateway) unprepared() bool {
	return len(g.sessions) > 0 && (g.preparing > 0 || !g.primaryDraining.Load())
}

// drain is a gateway's work in one drain of the primary.
type drain struct {
	g        *Gateway
	number   uint64          // counts the drains, because one may be called off and the next begin at once
	plan     *switchoverPlan // nil unless the switchover was announced before
	target   *spareSet       // where advisory locks go; nil: they cannot move
	finishBy time.Time       // the rest of the drain is for the last inspections
	sessions []*clientSession
}

// followDrain acts on the beginning or the end of a drain. The caller holds g.mu.
func (g *Gateway) followDrain() {
	draining := g.m.primaryDraining()
	if g.primaryDraining.Swap(draining) == draining {
		return
	}
	g.reportStats() // also at the end, or the next drain would begin with this one's last report
	number := g.drains.Add(1)
	if !draining || len(g.sessions) == 0 {
		return
	}
	finish := time.Duration(g.finishTimeout.Load()) + cmp.Or(g.m.drain(), time.Second) - time.Second
	d := &drain{g: g, number: number, plan: g.spares.plan, finishBy: time.Now().Add(finish)}
	if _, told := g.m.drainedTo(); told { // a node of 0.4.0 would not prove a handover
		d.target = g.spares.sets[g.m.nextPrimary()]
	}
	g.preparing++
	g.finishing++
	go d.run()
}

// run prepares the sessions. Until it returns, the gateway reports an open transaction, so the primary waits.
func (d *drain) run() {
	d.sessions = d.g.allSessions()
	d.finishWork()
	d.countDown(&d.g.finishing)
	defer d.countDown(&d.g.preparing)

	listens := slices.ContainsFunc(d.sessions, (*clientSession).listens)
	for listens && d.goesOn() && !d.allHeld() && time.Now().Before(d.finishBy) {
		time.Sleep(minPollInterval)
	}
	early := listens && !d.allHeld()
	d.inspectLast()
	if !early {
		return
	}
	// Some transaction is late. If the stop rolls it back, that inspection counts. If it ends before, it may have notified.
	for d.goesOn() && !d.allHeld() {
		time.Sleep(minPollInterval)
	}
	d.inspectLast()
}

func (d *drain) countDown(runs *int) {
	d.g.mu.Lock()
	defer d.g.mu.Unlock()
	*runs--
	d.g.requestStatsReport()
}

func (d *drain) goesOn() bool { return d.g.drains.Load() == d.number }

// allHeld reports whether no client of any gateway will commit any more, as far as the primary's node tells.
func (d *drain) allHeld() bool {
	return d.g.withTable(func(t *routingTable) bool {
		step, told := t.drainedTo()
		return step == stepHeld || !told
	})
}

// finishWork inspects each session once its work has ended. One that has just taken a lock, a cursor or a temporary table may
// go on like an open transaction, so that it can release that.
func (d *drain) finishWork() {
	checkedAfter := time.Now()
	if d.plan != nil { // the catalogs were checked while the primary still served
		checkedAfter = d.plan.began
	}
	d.awaitSessions(d.finishBy, func(cs *clientSession) bool {
		holds, recently := cs.state.HoldsWork()
		holds = holds && !d.mayKeepLocks(cs)
		if holds && recently && !cs.finishing {
			notify(cs.wake)
		}
		cs.finishing = holds && (recently || cs.finishing)
		// Functions may leave state too. A catalog says which of the database's do, and is checked for changes here.
		refreshing := cs.routines.refresh(checkedAfter)
		cs.routines.update()
		if cs.state.Uninspected() && (!cs.early.covers(d.plan) || cs.state.PinnedBy() != "") {
			cs.inspect(false)
		}
		return !refreshing && !cs.finishing && !cs.state.InTransaction() && !cs.state.Busy() && d.moveLocks(cs)
	})
	for _, cs := range d.sessions {
		cs.mu.Lock()
		cs.finishing = false
		cs.mu.Unlock()
	}
}

// inspectLast inspects each listener once, and the sessions whose state has come into doubt since finishWork.
func (d *drain) inspectLast() {
	asked := map[*clientSession]bool{}
	d.awaitSessions(time.Now().Add(inspectionDelay), func(cs *clientSession) bool {
		cs.routines.update()
		// A new catalog may name more settings, or the session's work has ended late.
		inDoubt := cs.state.MayHideState() || cs.state.WantsInspection()
		switch {
		case !asked[cs] && cs.state.Listens():
			asked[cs] = cs.inspect(true)
			cs.setMover(true)
			return false
		case inDoubt:
			cs.inspect(asked[cs])
			return false
		}
		return !cs.state.Busy() && !cs.state.InTransaction() && d.moveLocks(cs)
	})
}

// awaitSessions calls done for each session on the primary, under its lock, until it returns true, the time is up or
// the primary no longer waits.
func (d *drain) awaitSessions(end time.Time, done func(*clientSession) bool) {
	for pending := slices.Clone(d.sessions); d.goesOn() && time.Now().Before(end); time.Sleep(minPollInterval) {
		pending = slices.DeleteFunc(pending, func(cs *clientSession) bool {
			cs.mu.Lock()
			defer cs.mu.Unlock()
			return !cs.attached() || cs.server.to.reads || done(cs)
		})
		if len(pending) == 0 {
			return
		}
	}
}

func (cs *clientSession) listens() bool {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	return cs.attached() && cs.state.Listens()
}
