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
	names  *Dialer
	first  string
	limit  time.Duration
	accept func(net.Conn) error

	given, resolved sync.Map // the addresses that were dialled: a peer logs each connection that is not used
	err             error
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
			if found && a.err == nil {
				_ = a.conn.Close()
			} else if s.accepts(a) {
				found, addresses = true, nil
				cancel()
			}
		}
	}
	return found
}

func (s *search) accepts(a attempt) bool {
	if a.err == nil {
		a.err = s.accept(a.conn)
	}
	if s.err == nil || errors.Is(s.err, errRepeated) || (a.address == s.first && !errors.Is(a.err, errRepeated)) {
		s.err = a.err
	}
	return a.err == nil
}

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
