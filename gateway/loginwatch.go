// SPDX-License-Identifier: Apache-2.0

package gateway

// The gateway's own trial login ends at the request for a password (pathcheck.go), but a real one can still hang after
// that: in a login trigger, behind a process that is stuck with a lock, or while a node looks up the role. The gateway
// sees this in the logins that it performs for its clients. Only waits for the cluster count, and no refusal does, so
// that a client without a password cannot raise an alarm.

import (
	"sync"
	"time"
)

const (
	// minLostWait is how long a login must have waited for the cluster, before it failed, to count as lost. A failure
	// that the client has caused comes sooner.
	minLostWait = 3 * time.Second
	// lostLoginMemory bridges the time from one lost login to the next, for a client that tries again and again.
	lostLoginMemory = 15 * time.Second
)

// loginWatch follows the logins on the primary's port. Its zero value is ready for use.
type loginWatch struct {
	mu        sync.Mutex
	completed uint64 // logins on new connections, since the gateway started

	// The fields below describe only the time since a login last completed, because that proves the path for all.
	waiting   map[*clientSession]time.Time // since when each login has waited for the cluster, and not for its client
	lostSince time.Time                    // when the first lost login of a series began to wait
	lastLost  time.Time                    // when the last one of that series ended
}

// awaitCluster notes that a session's first login begins, or goes on after its client has answered.
func (w *loginWatch) awaitCluster(cs *clientSession, now time.Time) {
	if cs.port != ToPrimary {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.waiting == nil {
		w.waiting = map[*clientSession]time.Time{}
	}
	w.waiting[cs] = now
}

// ignore notes that a login no longer waits for the cluster: it waits for its client, or has been refused.
func (w *loginWatch) ignore(cs *clientSession) {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.waiting, cs)
}

// fail notes that a login has ended without the server's decision.
func (w *loginWatch) fail(cs *clientSession, now time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	since, wasWaiting := w.waiting[cs]
	delete(w.waiting, cs)
	if !wasWaiting || now.Sub(since) < minLostWait {
		return
	}
	if now.Sub(w.lastLost) >= lostLoginMemory {
		w.lostSince = since
	}
	w.lastLost = now
}

// complete notes that a client has logged in on a new connection to a server of the given port.
func (w *loginWatch) complete(port PortKind) {
	if port != ToPrimary {
		return
	}
	w.mu.Lock()
	w.completed++
	w.mu.Unlock()
	w.forget()
}

// forget drops the evidence against the path.
func (w *loginWatch) forget() {
	w.mu.Lock()
	defer w.mu.Unlock()
	clear(w.waiting)
	w.lostSince, w.lastLost = time.Time{}, time.Time{}
}

func (w *loginWatch) completedCount() uint64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.completed
}

// hangsSince returns since when logins have waited for the cluster while none has completed, or now if none waits.
func (w *loginWatch) hangsSince(now time.Time) time.Time {
	w.mu.Lock()
	defer w.mu.Unlock()
	oldest := now
	if now.Sub(w.lastLost) < lostLoginMemory {
		oldest = w.lostSince
	}
	for _, since := range w.waiting {
		if since.Before(oldest) {
			oldest = since
		}
	}
	return oldest
}
