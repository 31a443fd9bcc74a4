// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"maps"
	"slices"
	"time"
)

// Decides when sessions are inspected. A session is "pinned" if it may have state that no other server would have, such
// as a temporary table, and then ends with its server. The text of its statements gives only a guess of that. An
// "inspection" replaces the guess: it is a query of the gateway on the idle session, whose answer the client never
// sees. There is one soon after a session is pinned, and one before a switchover (drain.go).

// inspectionDelay is how long a session may be pinned on suspicion. It also limits what inspections cost the server.
const inspectionDelay = time.Second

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
