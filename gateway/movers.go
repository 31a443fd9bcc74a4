// SPDX-License-Identifier: Apache-2.0

package gateway

import "time"

// A "mover" is a session that has to be resumed on the next primary before any other client works there: one with LISTEN,
// which would miss their notifications, or one with advisory locks, whose client must hear of their loss before another gets
// them. Each gateway reports how many of its movers wait, from the drain on, and the next primary's node tells it the sum of
// the others. It holds its clients while the total falls (PROTOCOL 16.20).

const (
	maxMoverWait  = time.Second      // for the next mover, after a change of primary
	maxMoversWait = 10 * time.Second // for all of them
)

// moverWait is a gateway's wait for the movers. Gateway.mu guards it.
type moverWait struct {
	sessions   map[*clientSession]bool // its own
	own        int                     // those of them whose server no longer serves, as the nodes are told
	left       int                     // own, and those of the other gateways
	advancedAt time.Time               // when left last fell
}

// holds reports whether clients must still wait, at a primary that has served since then.
func (w *moverWait) holds(since, now time.Time) bool {
	advances := now.Sub(since) < maxMoverWait || now.Sub(w.advancedAt) < maxMoverWait
	return w.left > 0 && advances && now.Sub(since) < maxMoversWait
}

// count records how many movers are left, and reports whether that ends or extends the wait.
func (w *moverWait) count(left int, since, now time.Time) (advanced bool) {
	advanced = left < w.left && w.holds(since, now) // once others have gone on, holding them again would save no mover
	if advanced {
		w.advancedAt = now
	}
	w.left = left
	return advanced
}

// setMover records whether the session is a mover. The caller holds cs.mu.
func (cs *clientSession) setMover(is bool) {
	if cs.mover == is {
		return
	}
	cs.mover = is
	g := cs.g
	g.mu.Lock()
	defer g.mu.Unlock()
	if is {
		g.movers.sessions[cs] = true
	} else {
		delete(g.movers.sessions, cs)
	}
	g.reviewMovers()
}

// endMove lets other clients go on. The session has been resumed, or its client has been told why not.
func (cs *clientSession) endMove() {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	cs.setMover(false)
}

// reviewMovers counts the movers after a change. The caller holds g.mu.
func (g *Gateway) reviewMovers() {
	w, own := &g.movers, 0
	for cs := range w.sessions {
		// If the switchover is called off, nobody has to wait.
		if at := cs.at.Load(); at == nil || !g.m.stillServes(*at) {
			own++
		}
	}
	if own != w.own {
		w.own = own
		g.reportStats()
	}
	if !w.count(own+g.m.moversElsewhere(), g.primarySince, time.Now()) {
		return
	}
	if w.left == 0 {
		g.wakeSessions()
	} else {
		time.AfterFunc(maxMoverWait, g.wakeUnlessMoversAdvance)
	}
}

// awaitsMovers reports whether clients must still wait for movers. The caller holds g.mu.
func (g *Gateway) awaitsMovers() bool {
	return g.movers.left > 0 && g.movers.holds(g.primarySince, time.Now()) // most messages need not read the clock
}

func (g *Gateway) wakeUnlessMoversAdvance() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.awaitsMovers() {
		g.wakeSessions()
	}
}

// wakeSessions makes waiting messages look again. The caller holds g.mu.
func (g *Gateway) wakeSessions() {
	for _, cs := range g.sessions {
		notify(cs.wake)
	}
}
