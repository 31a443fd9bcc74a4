// SPDX-License-Identifier: Apache-2.0

package transport

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"syscall"
	"time"

	"github.com/pgquorum/pgquorum/internal/lookup"
	"github.com/pgquorum/pgquorum/internal/poll"
)

// Each peer has a goroutine that dials it whenever there is no link. A failed dial proves nothing: the name may be
// outdated, or the network down.
//
// A "redial" is different. It follows at once when the peer's kernel has closed a working link, and goes to that same
// address. If it is refused, or answered by another "boot" (another start of a PID 1), the process is known to be dead.
// That is the evidence with which a failover need not wait for the primary's lease to run out (PROTOCOL 6.2).

// reconcileDialers starts and ends dial loops as the list of peers changes.
func (t *Transport) reconcileDialers() {
	defer t.wg.Done()
	running := map[Peer]context.CancelFunc{}
	for {
		wanted := map[Peer]bool{}
		for _, p := range t.opts.Peers() {
			if p.Name != t.opts.Self {
				wanted[p] = true
			}
		}
		for p, cancel := range running {
			if !wanted[p] {
				cancel()
				delete(running, p)
			}
		}
		for p := range wanted {
			if running[p] == nil {
				ctx, cancel := context.WithCancel(t.ctx)
				running[p] = cancel
				t.wg.Add(1)
				go t.dialLoop(ctx, p)
			}
		}
		select {
		case <-t.ctx.Done():
			for _, cancel := range running {
				cancel()
			}
			return
		case <-t.peersDue:
		case <-t.opts.Pulse.After(peersInterval):
		}
	}
}

// dialLoop keeps one link to a peer up, for ever.
func (t *Transport) dialLoop(ctx context.Context, p Peer) {
	defer t.wg.Done()
	backoff := t.opts.BackoffMin
	var names lookup.Dialer
	for ctx.Err() == nil {
		attempt, end := t.retries.Begin(ctx, string(p.Name))
		began := time.Now()
		l, err := t.dial(ctx, attempt, &names, p)
		if err != nil {
			if attempt.Err() == nil {
				t.recordDialError(p, err)
			}
			poll.Sleep(attempt, backoff-time.Since(began)) // a silent old address must not make dials rarer
			end()
			backoff = min(2*backoff, t.opts.BackoffMax)
			continue
		}
		end()
		for l != nil {
			l = t.serve(ctx, l)
		}
		backoff = t.opts.BackoffMin
		poll.Sleep(ctx, backoff)
	}
}

// dial links to a peer at any of its addresses. A failure is never evidence of death (PROTOCOL 9.16). The end of
// attempt spares a handshake that has begun, whose failure the peer would log.
func (t *Transport) dial(ctx, attempt context.Context, names *lookup.Dialer, p Peer) (l *link, err error) {
	configured := net.JoinHostPort(p.Host, strconv.Itoa(p.Port))
	// The configured address and the one at which the peer was last reached are tried first, and the hints only if
	// neither leads to it.
	last, hints := t.opts.OtherAddresses(p.Name)
	var answer error // says more than the failure of an outdated address
	err = names.DialAny(attempt, [][]string{{configured, cmp.Or(last, configured)}, hints}, dialTimeout, func(raw net.Conn) (err error) {
		if l, err = t.establish(ctx, raw.(*net.TCPConn), p, true); answeredAs(p.Name, err) {
			answer = err
		}
		if isTimeout(err) {
			return fmt.Errorf("%w: %w", errSlowHandshake, err)
		}
		return err
	})
	switch {
	case err == nil:
		return l, nil
	case answer == nil && last != "" && last != configured:
		return nil, &notFoundError{err, last}
	}
	return nil, cmp.Or(answer, err)
}

func (t *Transport) connect(ctx context.Context, address string, limit time.Duration) (*net.TCPConn, error) {
	d := net.Dialer{Timeout: limit}
	c, err := d.DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	return c.(*net.TCPConn), nil
}

// redial checks whether anything still listens at the remote address of a link that has just died. It skips DNS, which
// might return another container by now. If it gets a link, that link is used.
//
// A dying process closes its sockets one by one, so a redial may still reach the listener and then be reset. That is
// inconclusive, and is retried within the limit.
func (t *Transport) redial(ctx context.Context, dead *link) (Redial, *link) {
	ctx, cancel := context.WithTimeout(ctx, redialLimit)
	defer cancel()
	address := dead.raw.RemoteAddr().String()
	for {
		raw, err := t.connect(ctx, address, redialLimit)
		switch {
		case errors.Is(err, syscall.ECONNREFUSED):
			return RedialRefused, nil
		case err == nil:
			l, err := t.establish(ctx, raw, dead.peer, true)
			if r, known := compareBoots(dead.peerHello(), l.peerHello(), err); known {
				if err != nil {
					l = nil
				}
				return r, l
			}
		}
		if !poll.Sleep(ctx, redialPause) {
			return RedialNoAnswer, nil
		}
	}
}

// compareBoots classifies the answer to a redial. An authenticated Hello counts even if the peer is refused: what
// matters is that another process answers at the dead one's address.
func compareBoots(dead, answer Hello, err error) (Redial, bool) {
	var refused refusal
	if err != nil && !errors.As(err, &refused) {
		return RedialNoAnswer, false
	}
	if answer.Boot == dead.Boot && answer.Node == dead.Node {
		return RedialSameBoot, true
	}
	return RedialOtherBoot, true
}
