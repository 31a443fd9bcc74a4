// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"errors"
	"net"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/internal/poll"
	"github.com/pgquorum/pgquorum/node/watchdog"
)

// A primary may serve only until its lease from the voters runs out. If PID 1 hung, nobody would stop Postgres then. So
// a child process, the watchdog, gets each deadline, and suspends Postgres when that passes (PROTOCOL 4.5.c).
//
// It also holds a copy of the socket of each link to a peer. A link then closes only when the kernel kills the whole
// container, so peers can take its end for evidence that Postgres is dead, and fail over without waiting for the lease.

// needsWatchdog reports whether this node may have to keep its Postgres from writing beside another primary.
func (n *node) needsWatchdog() bool { return !n.opt.Agent.Witness && !n.opt.Agent.InPlace }

// startWatchdog keeps a watchdog running, and tells the agent whenever there is none.
func (n *node) startWatchdog(ctx context.Context) error {
	first := make(chan error, 1)
	reported := false
	go watchdog.Supervise(ctx, watchdog.Options{Children: n.opt.Children}, func(c *watchdog.Client, err error) {
		n.watchdog.Store(c)
		if !reported {
			reported = true
			first <- err
		}
		// The copies of the sockets end with a watchdog. Peers must not rely on them until the next one has its own.
		if tr := n.tr.Load(); tr != nil {
			if c != nil {
				tr.Rehold() // gives it a copy of each link's socket
			} else {
				tr.Withdraw() // tells the peers that there are no copies
			}
		}
		// In order: a late "none" would keep the node from taking a lease.
		n.links.post(agent.WatchdogChanged{Alive: c != nil})
	})
	select {
	case err := <-first:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Hold gives the watchdog a copy of a link's socket (PROTOCOL 6.2.b).
func (n *node) Hold(c *net.TCPConn) (func(), error) {
	d := n.watchdog.Load()
	if d == nil {
		return nil, watchdog.ErrGone
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	return d.Hold(ctx, c)
}

// Deadline moves the watchdog's deadline. Zero removes it.
func (s *shell) Deadline(at time.Duration) {
	d := s.n.watchdog.Load()
	if d == nil { // without a watchdog there is no next lease, so the agent kills Postgres at the deadline
		return
	}
	var err error
	if at == 0 {
		err = d.Disarm()
	} else {
		err = d.Extend(at)
	}
	if err != nil && !errors.Is(err, watchdog.ErrGone) { // it exits with each kill of Postgres and is restarted
		s.n.log.Warn("notify the watchdog", "err", err)
	}
}

// watchdogArmTimeout is how long waitWatchdogArmed waits for a new watchdog, whose start may be slow too.
const watchdogArmTimeout = 10 * time.Second

// waitWatchdogArmed waits until the watchdog has confirmed the deadline of this lease (PROTOCOL 4.5.c). After a crash
// of Postgres the watchdog is a new one too, which may not have heard of the lease yet.
func (s *localServer) waitWatchdogArmed(ctx context.Context) error {
	if !s.n.needsWatchdog() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, watchdogArmTimeout)
	defer cancel()
	return pollUntil(ctx, func() error {
		d := s.n.watchdog.Load()
		if d == nil {
			return watchdog.ErrGone
		}
		return d.Armed(ctx)
	})
}

// pollUntil calls ask until it returns nil or ctx ends. It returns the last error.
func pollUntil(ctx context.Context, ask func() error) error {
	for pace := poll.Begin(5 * time.Millisecond); ; {
		if err := ask(); err == nil || !pace.Next(ctx) {
			return err
		}
	}
}
