// SPDX-License-Identifier: Apache-2.0

package lookup

import (
	"context"
	"errors"
	"net"
	"time"
)

// slowLookupTimeout is enough for the resolver to time out on a dead DNS server and try the next.
const slowLookupTimeout = 30 * time.Second

// Dialer is for one goroutine that dials one peer. The zero value is ready.
//
// A longer dial timeout would not do. Docker forwards the name of a stopped container to DNS servers that may never
// answer, and the container must be found at once when it is back.
type Dialer struct {
	slow chan []string // result of the background lookup; nil: none is running
	host string        // the host that it resolves
}

// Dial connects to a TCP address. If DNS times out, it starts a background lookup whose result a later call uses.
func (d *Dialer) Dial(ctx context.Context, address string, limit time.Duration) (net.Conn, error) {
	return d.dial(ctx, net.Dialer{Timeout: limit}, address)
}

func (d *Dialer) dial(ctx context.Context, quick net.Dialer, address string) (net.Conn, error) {
	c, err := quick.DialContext(ctx, "tcp", address)
	if name, ok := errors.AsType[*net.DNSError](err); !ok || !name.IsTimeout {
		d.slow = nil
		return c, err
	}
	host, port, _ := net.SplitHostPort(address) // the dial has validated it
	if d.slow == nil {
		slow := make(chan []string, 1)
		d.slow, d.host = slow, host
		go func() {
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), slowLookupTimeout)
			defer cancel()
			found, _ := net.DefaultResolver.LookupHost(ctx, host) // the next dial reports the error
			slow <- found
		}()
	}
	// The background lookup is for another host, or has no result yet.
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
