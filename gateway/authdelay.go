// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/pgquorum/pgquorum/gateway/pgsession"
	"github.com/pgquorum/pgquorum/internal/poll"
	"github.com/pgquorum/pgquorum/pgformat/clientauth"
)

// The gateway checks SCRAM passwords itself, so the module auth_delay never sees a wrong one. The node sends its delay with each
// verifier, and the gateway waits that long before it refuses (PROTOCOL 16.10.a).
//
// The wait alone would not slow guessing down, since a client can hang up or use many connections. At a server, each wait holds
// one of max_connections to its end. So here no password is checked while that many refusals wait.

// authDelay makes wrong passwords as slow as they are at the server.
type authDelay struct {
	mu      sync.Mutex
	latest  clientauth.AuthDelay
	waiting int // refusals
}

var errTooManyGuesses = pgsession.Refusal(codeTooManyConnections, "too many logins with a wrong password are waiting for auth_delay: try again later")

// beginCheck takes the delay that has come with a verifier, and fails if no password may be checked now.
func (d *authDelay) beginCheck(delay clientauth.AuthDelay) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.latest = delay
	if delay.Wait > 0 && d.waiting >= delay.Connections {
		return errTooManyGuesses
	}
	return nil
}

// isWrongPassword reports whether the gateway itself has found a password wrong. A server that has done so has waited already.
func isWrongPassword(failure error) bool { return errors.Is(failure, pgsession.ErrPassword) }

// delayRefusal precedes the answer to a kept session's failed login.
func (cs *clientSession) delayRefusal(ctx context.Context, failure error) {
	if isWrongPassword(failure) {
		cs.g.logins.ignore(cs) // it does not wait for the cluster
		cs.g.authDelay.wait(ctx)
	}
}

// delayRefusal precedes the answer to a relayed connection's failed login.
func (h *hbaCheck) delayRefusal(ctx context.Context, failure error) {
	if isWrongPassword(failure) {
		_ = h.conn.server.Close() // PROTOCOL 16.14
		h.g.authDelay.wait(ctx)
	}
}

// wait goes on if the client hangs up.
func (d *authDelay) wait(ctx context.Context) {
	delay := d.addWaiting(1)
	defer d.addWaiting(-1)
	poll.Sleep(ctx, delay)
}

func (d *authDelay) addWaiting(n int) (delay time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.waiting += n
	return d.latest.Wait
}
