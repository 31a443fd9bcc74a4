// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"cmp"
	"maps"
	"slices"
	"time"
)

// Decides when sessions are inspected. A session is "pinned" if it may have state that no other server would have, such
// as a temporary table, and then ends with its server. The text of its statements gives only a guess of that. An
// "inspection" replaces the guess: it is a query of the gateway on the idle session, whose answer the client never
// sees. There is one soon after a session is pinned, and one before a switchover.
//
// A "listener" is a session with LISTEN. It can move only if no transaction ends between its last inspection and its
// LISTEN on the next primary, since that might have notified it. So it is inspected last, and resumed first.

const (
	// inspectionDelay is how long a session may be pinned on suspicion. It also limits what inspections cost the server.
	inspectionDelay = time.Second
	// finishTimeout is how long sessions may work on in a switchover before listeners are inspected, if the primary waits a second.
	finishTimeout = 800 * time.Millisecond
	// maxListenerWait is how long other sessions wait for the next listener, after a change of primary.
	maxListenerWait = time.Second
)

// scheduleInspection inspects a session that may be pinned for nothing, after a while and when it is idle
// (PROTOCOL 16.19). The caller holds cs.mu.
func (cs *clientSession) scheduleInspection() {
	switch {
	case !cs.state.WantsInspection():
		cs.inspectionDue = false
	case cs.inspectionDue:
		cs.inspectionDue = !cs.inspect(false)
	case !cs.inspectionScheduled:
		cs.inspectionScheduled = true
		time.AfterFunc(time.Duration(cs.g.inspectionDelay.Load()), func() {
			cs.mu.Lock()
			defer cs.mu.Unlock()
			cs.inspectionScheduled, cs.inspectionDue = false, true
			cs.scheduleInspection()
		})
	}
}

// inspect begins an inspection, and reports whether it could. The caller holds cs.mu. planned is for a listener's last
// inspection in a switchover.
func (cs *clientSession) inspect(planned bool) bool {
	if !cs.attached() {
		return false
	}
	b := cs.state.Inspect(planned)
	if b != nil {
		_, _ = cs.server.Write(b) // an idle connection has room for it; forwardBackend handles a broken one
	}
	return b != nil
}

// earlyInspection is an inspection while the primary of a switchover still serves. It spares the session one while all
// clients wait, unless its later statements or their routines may leave state.
type earlyInspection struct {
	before *switchoverPlan // nil: none
	due    bool            // it has yet to begin, because the session was not idle
}

// covers reports whether the session has had its early inspection for this switchover.
func (e earlyInspection) covers(p *switchoverPlan) bool {
	return p != nil && e == earlyInspection{before: p}
}

// inspectEarly begins an early inspection that is due, if the session is idle. The caller holds cs.mu.
func (cs *clientSession) inspectEarly() {
	cs.early.due = cs.early.due && cs.state.Uninspected() && !cs.inspect(false)
}

func (g *Gateway) allSessions() []*clientSession {
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.Collect(maps.Values(g.sessions))
}

// unprepared reports whether a switchover would have to wait for prepareSwitchover. The caller holds g.mu.
func (g *Gateway) unprepared() bool {
	return len(g.sessions) > 0 && (g.preparing > 0 || !g.primaryDraining.Load())
}

// prepareSwitchover inspects each session once its work has ended. Listeners come last: a commit after their inspection
// would end them (PROTOCOL 16.20). Until then the gateway reports an open transaction. drain is how long the primary
// waits for open transactions. plan is nil unless the switchover was announced before that.
func (g *Gateway) prepareSwitchover(plan *switchoverPlan, drain time.Duration) {
	all, checkedAfter := g.allSessions(), time.Now()
	if plan != nil { // the catalogs were checked while the primary still served
		checkedAfter = plan.began
	}
	// First, the sessions end their work. One that has just taken a lock, a cursor or a temporary table may go on like
	// an open transaction, so that it can release that. The last part of the drain is left for the second step.
	finish := time.Duration(g.finishTimeout.Load()) + cmp.Or(drain, time.Second) - time.Second
	g.awaitSessions(slices.Clone(all), finish, func(cs *clientSession) bool {
		holds, recently := cs.state.HoldsWork()
		if holds && recently && !cs.finishing {
			notify(cs.wake)
		}
		cs.finishing = holds && (recently || cs.finishing)
		// Functions may leave state too. A catalog says which of the database's do, and is checked for changes here.
		refreshing := cs.routines.refresh(checkedAfter)
		cs.routines.update()
		if cs.state.Uninspected() && (!cs.early.covers(plan) || cs.state.PinnedBy() != "") {
			cs.inspect(false)
		}
		return !refreshing && !cs.finishing && !cs.state.InTransaction() && !cs.state.Busy()
	})
	for _, cs := range all {
		cs.mu.Lock()
		cs.finishing = false
		cs.mu.Unlock()
	}
	// Second, when nothing should commit any more, each listener is inspected once.
	asked := map[*clientSession]bool{}
	g.awaitSessions(all, inspectionDelay, func(cs *clientSession) bool {
		cs.routines.update()
		if !asked[cs] && cs.state.Listens() {
			asked[cs] = cs.inspect(true)
		} else if cs.state.MayHideState() { // the new catalog names more settings, or its work has ended late
			cs.inspect(false)
		}
		return !cs.state.Busy() && !cs.state.MayHideState()
	})
	g.mu.Lock()
	defer g.mu.Unlock()
	g.preparing--
	g.requestStatsReport()
}

// awaitSessions calls done for each session on the primary, under its lock, until it returns true, the time is up or
// the primary no longer waits.
func (g *Gateway) awaitSessions(pending []*clientSession, limit time.Duration, done func(*clientSession) bool) {
	for end := time.Now().Add(limit); g.primaryDraining.Load() && time.Now().Before(end); time.Sleep(minPollInterval) {
		pending = slices.DeleteFunc(pending, func(cs *clientSession) bool {
			cs.mu.Lock()
			defer cs.mu.Unlock()
			return cs.server == nil || cs.server.to.reads || cs.stopped || done(cs)
		})
		if len(pending) == 0 {
			return
		}
	}
}

// holdForListener keeps the other sessions from writing until a listener is resumed. Its result ends that.
func (g *Gateway) holdForListener() (release func()) {
	g.movingListeners.Add(1)
	return func() {
		g.mu.Lock()
		if g.awaitsListeners() { // once others have gone on, holding them again would save no listener
			g.listenerMovedAt = time.Now()
		}
		g.mu.Unlock()
		if g.movingListeners.Add(-1) == 0 {
			g.wakeSessions()
		} else {
			time.AfterFunc(maxListenerWait, g.wakeUnlessListenersAdvance)
		}
	}
}

// awaitsListeners reports whether clients must still wait for listeners. The caller holds g.mu.
func (g *Gateway) awaitsListeners() bool {
	return g.movingListeners.Load() > 0 && min(time.Since(g.primarySince), time.Since(g.listenerMovedAt)) < maxListenerWait
}

func (g *Gateway) wakeUnlessListenersAdvance() {
	g.mu.Lock()
	stalled := g.movingListeners.Load() > 0 && !g.awaitsListeners()
	g.mu.Unlock()
	if stalled {
		g.wakeSessions()
	}
}

func (g *Gateway) wakeSessions() {
	for _, cs := range g.allSessions() {
		notify(cs.wake)
	}
}
