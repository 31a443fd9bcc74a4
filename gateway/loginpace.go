// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"sync"
	"time"
)

// Only so many logins may run at once, or the crowd that has waited for a failover would starve the next primary. Each
// has a "slot". The gateway cannot see where an encrypted login ends, and a slow client must not hold up the others. So
// a slot is also freed after a time, which follows from how long the server has taken for its first response.

// How long a login counts against the limit on concurrent ones (PROTOCOL 16.3).
const (
	loginSlotTimeout    = 100 * time.Millisecond // after the server's first response, at least
	maxLoginSlotTimeout = 5 * time.Second        // for that response, and again for the rest
	loginCostFactor     = 8                      // a whole login takes about this many times as long as that response
)

// Delays between a client's attempts at a server that fails.
const (
	quickRetries  = 5 // these follow after retryDelay, which covers a normal failover
	maxRetryDelay = 500 * time.Millisecond
)

// retryDelayAfter is the pause after a client's nth consecutive failure.
func retryDelayAfter(failures int) time.Duration {
	return min(retryDelay<<min(max(0, failures-quickRetries), 10), maxRetryDelay)
}

// judgeFirstResponse derives from the delay of a server's first response whether it is starved, and how long the rest
// of the login may keep its slot. That response costs a fork, and the client cannot delay it. A network's round trip
// does not make a server starved.
func judgeFirstResponse(took, roundTrip time.Duration) (starved bool, rest time.Duration) {
	busy := took - 2*roundTrip
	return busy > loginSlotTimeout, min(max(loginSlotTimeout, loginCostFactor*busy), maxLoginSlotTimeout)
}

// loginSlot is a login's place among the concurrent ones. The server's speed decides when the next login may begin. Its
// methods are called by the goroutine that reads from the server.
type loginSlot struct {
	g         *Gateway
	conn      *proxyConn
	began     time.Time
	responses int
	late      *time.Timer
	free      func()
}

// beginLogin is called when a client's first packet goes to the server.
func (g *Gateway) beginLogin(s *proxyConn) *loginSlot {
	l := &loginSlot{g: g, conn: s, began: time.Now()}
	l.free = sync.OnceFunc(func() { g.handleClientEvent(LoginFinished{Client: s.id}) })
	l.late = time.AfterFunc(maxLoginSlotTimeout, l.free)
	return l
}

// serverResponded is called for each response of the server.
func (l *loginSlot) serverResponded() {
	l.responses++
	if l.responses > 1 {
		return
	}
	starved, rest := judgeFirstResponse(time.Since(l.began), l.conn.dialTook)
	l.g.handleClientEvent(ServerResponded{Client: l.conn.id, Starved: starved})
	l.late.Reset(rest)
	l.g.mu.Lock()
	defer l.g.mu.Unlock()
	// Clients in the port's queue keep waiting while the logins ahead of them advance.
	l.g.advancedAt[l.conn.port] = time.Now()
	// The count shows the nodes that this gateway's port is open to clients (PROTOCOL 16.51).
	if l.conn.port == ToPrimary && l.conn.spare == nil { // a spare's connection is not new
		l.g.path.logins++
	}
}

// relayedResponse counts a response that the gateway does not read, and reports whether the login may have more.
func (l *loginSlot) relayedResponse() bool {
	l.serverResponded()
	if l.responses < loginResponses {
		return true
	}
	l.g.logins.complete(l.conn.port)
	l.finish()
	return false
}

// awaitClient is called when the gateway responds in the server's place. From then on, delays may be the client's.
func (l *loginSlot) awaitClient() {
	l.responses++
	l.late.Reset(loginSlotTimeout)
}

// finish frees the slot.
func (l *loginSlot) finish() {
	l.late.Stop()
	l.free()
}
