// SPDX-License-Identifier: Apache-2.0

package lookup

import (
	"context"
	"errors"
	"net"
	"time"
)

// slowLookupTimeout is enough for a resolver to give up a dead name server, and to ask the next one.
const slowLookupTimeout = 30 * time.Second

// Dialer is for one goroutine that dials one peer. The zero value is ready.
//
// A longer limit for each dial would not do. Docker passes the name of a stopped container on to name servers that may never answer,
// and the container must be found at once when it is back.
type Dialer struct {
	slow chan []string // the answer of a patient look-up; nil: none was begun
	host string        // for which that is
}

// Dial connects to an address with TCP. If the name is not found in time, a patient look-up begins, and a later call uses its answer.
func (d *Dialer) Dial(ctx context.Context, address string, limit time.Duration) (net.Conn, error) {
	quick := net.Dialer{Timeout: limit}
	c, err := quick.DialContext(ctx, "tcp", address)
	if name, ok := errors.AsType[*net.DNSError](err); !ok || !name.IsTimeout {
		d.slow = nil
		return c, err
	}
	host, port, _ := net.SplitHostPort(address) // the dial has read it
	if d.slow == nil {
		slow := make(chan []string, 1)
		d.slow, d.host = slow, host
		go func() {
			ctx, cancel := context.WithTimeout(ctx, slowLookupTimeout)
			defer cancel()
			found, _ := net.DefaultResolver.LookupHost(ctx, host) // the next dial tells what is wrong
			slow <- found
		}()
	}
	if d.host != host || len(d.slow) == 0 {
		return nil, err
	}
	found := <-d.slow
	d.slow = nil
	for _, ip := range found {
		if c, err = quick.DialContext(ctx, "tcp", net.JoinHostPort(ip, port)); err == nil {
			break
		}
	}
	return c, err
}
