// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/pgquorum/pgquorum/gateway/pgsession"
)

// Moves a session's advisory locks in a switchover, so that they are never free and never another client's (PROTOCOL 16.36).
// A "spare" is the session's idle login at the next primary, and the "drain" the time in which the old one waits for the
// gateways.
//
//  1. In the drain, after the session's last statement, the gateway counts its locks, and takes them on its spare.
//  2. Any further message of the client closes that spare, because it may change the locks.
//  3. When the old primary has stopped in order, the session is resumed on that spare, before other clients go on (movers.go).
//
// If anything else becomes of the server or of the spare, the session ends.

var (
	errNoSpare   = errors.New("the session has no login there")
	errLocksLost = errors.New("it used an advisory lock, which could not be moved")
)

// lockMove is a session's part in that. The session's lock guards it.
type lockMove struct {
	spare    *spare // holds the session's locks; nil: none does
	taking   bool   // takeLocks runs
	failedIn uint64 // the last drain in which that has failed
}

// moveLocks takes the next step toward a spare that holds the locks of an idle session, and reports whether there is none to
// take. The caller holds cs.mu.
func (d *drain) moveLocks(cs *clientSession) (done bool) {
	m := &cs.locks
	if m.taking {
		return false
	}
	wanted := d.target != nil && cs.state.MayMoveLocks() && cs.mayHaveSpare() && m.failedIn != d.number
	if !wanted || (m.spare != nil && m.spare.set == d.target) {
		return true
	}
	if locks := cs.state.CountedLocks(); locks != nil {
		cs.dropLockSpare() // that of a switchover to another node
		m.taking = true
		go d.takeLocks(cs, locks)
	} else if count := cs.state.CountLocks(); count != nil {
		_, _ = cs.server.Write(count) // as in inspect
	}
	return false
}

// mayKeepLocks reports whether a session need not release its locks in this drain: they can move, and nobody waits for them,
// since no gateway has an open transaction. The caller holds cs.mu.
func (d *drain) mayKeepLocks(cs *clientSession) bool {
	return d.target != nil && cs.state.MayMoveLocks() && d.g.withTable(func(t *routingTable) bool {
		step, _ := t.drainedTo()
		return step >= stepIdle && (d.target.idle[cs] != nil || cs.locks.taking)
	})
}

// takeLocks takes a session's locks on its spare. That is out of its set meanwhile, so that nothing else uses it.
func (d *drain) takeLocks(cs *clientSession, locks *pgsession.Locks) {
	defer cs.recoverPanic()
	g := d.g
	err := d.target.open(g.linkCtx, cs, false) // it has none yet if it is new, or has gone on after an earlier drain
	g.mu.Lock()
	b := g.spares.take(cs, d.target.at)
	g.mu.Unlock()
	if b == nil {
		err = cmp.Or(err, errNoSpare)
	} else {
		limit := time.AfterFunc(reauthTimeout, func() { _ = b.conn.Close() })
		err = locks.Take(b.Server)
		limit.Stop()
	}

	cs.mu.Lock()
	defer cs.mu.Unlock()
	cs.locks.taking = false
	if err != nil {
		cs.locks.failedIn = d.number
		g.opt.Log.Info("a session's advisory locks cannot go with the switchover", "peer", string(d.target.at.Node), "reason", err.Error())
	}
	if b == nil {
		return
	}
	g.mu.Lock()
	b.locks, b.standing, b.retired = locks, false, false // it is closed at once when its session ends
	b.set.keep(cs, b)
	g.mu.Unlock()
	cs.locks.spare = b
	if stillHeld := cs.attached() && cs.state.CountedLocks() == locks; err == nil && stillHeld {
		cs.setMover(true)
	} else {
		cs.dropLockSpare()
	}
}

// dropLockSpare closes the spare that holds the session's locks, if there is one. The caller holds cs.mu.
func (cs *clientSession) dropLockSpare() {
	b := cs.locks.spare
	if b == nil {
		return
	}
	cs.locks.spare = nil
	cs.g.mu.Lock()
	defer cs.g.mu.Unlock()
	if b.set.idle[cs] == b {
		b.set.drop(cs)
	}
}

// closeLockSpare closes a spare with locks. If it is all that still holds them for the session, the client is told first.
func (cs *clientSession) closeLockSpare(b *spare) {
	defer func() { _ = b.Close() }()
	cs.mu.Lock()
	lost := cs.locks.spare == b && cs.server == nil
	if cs.locks.spare == b {
		cs.locks.spare = nil
	}
	cs.mu.Unlock()
	if lost {
		cs.fail("57P01", msgNotResumed+errLocksLost.Error())
		cs.stop()
	}
}

// judgeLocks decides whether the locks of a session that has lost its server may move. If that server has gone on after the
// loss, as when somebody has terminated the backend, another client may have had them. The caller does not hold cs.mu.
func (cs *clientSession) judgeLocks(ctx context.Context) {
	cs.mu.Lock()
	taken := cs.locks.spare != nil
	cs.mu.Unlock()
	if !taken {
		return
	}
	stopped := cs.g.expectsHandover(cs.lastRun) && cs.g.hasStopped(ctx, cs.lastTarget)
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if stopped && cs.locks.spare != nil {
		cs.state.ExpectLocks()
	} else {
		cs.dropLockSpare()
	}
}

// hasStopped reports whether a primary has begun to stop by now. Its last report may be old, so its node gets a probe.
func (g *Gateway) hasStopped(ctx context.Context, at Target) bool {
	var link, probe uint64 // the session may be older than the present link
	for end := time.Now().Add(2 * lookupTimeout); time.Now().Before(end) && ctx.Err() == nil; time.Sleep(minPollInterval) {
		var stopped bool
		decided := g.withTable(func(t *routingTable) bool {
			e := t.nodes[at.Node]
			if e == nil || (probe != 0 && e.link != link) {
				return true
			}
			if probe == 0 {
				link, probe = e.link, t.nextProbe(at)
				g.execute([]Action{Probe{Link: link, Question: probe}})
			}
			stopped = !t.Serves(at, true)
			return stopped || e.probeAnswered >= probe
		})
		if decided {
			return stopped
		}
	}
	return false
}

// checkLocks fails unless a new backend holds exactly the locks that the session has had.
func (cs *clientSession) checkLocks(b *backend) error {
	var held *pgsession.Locks
	if b.spare != nil {
		held = b.spare.locks
	}
	if moving := cs.state.MovingLocks(); held != moving || (moving != nil && !cs.g.hasHandedOver(cs.lastRun)) {
		return errLocksLost
	}
	return nil
}
