// SPDX-License-Identifier: Apache-2.0

package lookup

import (
	"context"
	"errors"
	"net"
	"sync"
	"syscall"
	"time"
)

// A peer's configured name may stop resolving while the peer still runs, so callers know further addresses for it. Any
// of those may be dead, or belong to another container by now. They come in groups, the most trusted first: for a node,
// the configured address with the one at which the peer was last reached, and then hints, such as the addresses that
// other nodes report. Within a group the dials overlap, so that an address which drops packets delays the next one only
// briefly. A later group waits, so that a mere hint is not dialled while a better address may still answer.

// headStart is how long an address may stay silent before the next one of its group is dialled too.
const headStart = 100 * time.Millisecond

var errRepeated = errors.New("this address was dialled under another name")

// DialAny looks for a peer at several addresses, until accept takes a connection. accept must authenticate the peer, and
// close a connection that it rejects. A group is tried only when the whole group before it has failed.
//
// The first address must exist. It is dialled as by Dial, and its error is the result. The others may lead nowhere by now,
// so they get half of the limit.
func (d *Dialer) DialAny(ctx context.Context, groups [][]string, limit time.Duration, accept func(net.Conn) error) error {
	s := &search{names: d, first: groups[0][0], limit: limit, accept: accept}
	for _, group := range groups {
		if s.race(ctx, group) {
			return nil
		}
	}
	return s.err
}

// search is one call of DialAny.
type search struct {
	names  *Dialer       // dials first, and copes with a slow DNS server
	first  string        // the configured address
	limit  time.Duration // for the dial of first
	accept func(net.Conn) error

	// The addresses that were dialled, as the caller has spelled them and as IP addresses. None is dialled twice,
	// because a peer logs each connection that is not used.
	given, resolved sync.Map
	err             error // the failure to report; see accepts
}

type attempt struct {
	address string
	conn    net.Conn
	err     error
}

// race dials addresses in order, without waiting long for a silent one. No dial outlives it.
func (s *search) race(ctx context.Context, addresses []string) (found bool) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	ended := make(chan attempt)
	for running := 0; running > 0 || len(addresses) > 0; {
		var next <-chan time.Time
		if len(addresses) > 0 {
			address := addresses[0]
			addresses = addresses[1:]
			if _, repeated := s.given.LoadOrStore(address, true); repeated {
				continue
			}
			running, next = running+1, time.After(headStart)
			go func() { ended <- s.dial(ctx, address) }()
		}
		select {
		case <-next:
		case a := <-ended:
			running--
			if found && a.err == nil { // it has connected after the winner
				_ = a.conn.Close()
			} else if s.accepts(a) {
				found, addresses = true, nil
				cancel()
			}
		}
	}
	return found
}

// accepts offers a successful dial to the caller, and reports whether that took it. Of the errors it keeps that of the
// first address, which the operator has configured, or else the earliest. errRepeated says nothing about the peer, so
// any other error replaces it.
func (s *search) accepts(a attempt) bool {
	if a.err == nil {
		a.err = s.accept(a.conn)
	}
	if s.err == nil || errors.Is(s.err, errRepeated) || (a.address == s.first && !errors.Is(a.err, errRepeated)) {
		s.err = a.err
	}
	return a.err == nil
}

// dial makes one attempt. Control runs after the name is resolved and before the connection is made, and so can stop a
// second dial of the same IP address and port.
func (s *search) dial(ctx context.Context, address string) attempt {
	a := attempt{address: address}
	quick := net.Dialer{Timeout: s.limit, Control: func(_, resolved string, _ syscall.RawConn) error {
		if _, repeated := s.resolved.LoadOrStore(resolved, true); repeated {
			return errRepeated
		}
		return nil
	}}
	if address == s.first {
		a.conn, a.err = s.names.dial(ctx, quick, address)
		return a
	}
	quick.Timeout /= 2
	a.conn, a.err = quick.DialContext(ctx, "tcp", address)
	return a
}
