// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/internal/poll"
	"github.com/pgquorum/pgquorum/internal/procfs"
	"github.com/pgquorum/pgquorum/pgformat/clientauth"
	"github.com/pgquorum/pgquorum/pgformat/conf"
)

// Ends the backends of a gateway that is gone (PROTOCOL 16.55). SIGTERM also ends a commit's wait for the standbys, and everybody
// would then see a commit that a failover can lose. A look at the backend before the signal does not prevent that:
//
//  1. It is seen to wait for a row lock.
//  2. The holder of that lock exits. The backend goes on, commits, and waits for a standby.
//  3. The signal arrives.
//
// So backends are stopped, looked at again, and continued only once all have their signal.

// stopLimit is how long backends stay stopped. One may hold a lightweight lock that the second look needs.
const stopLimit = 500 * time.Millisecond

// cannotCommitSQL selects the backends that notice a SIGTERM before they can commit. They check for one after each of these
// waits, and the executor does so between getting a transaction ID and its commit. Only the end of a prepared transaction needs no ID.
const cannotCommitSQL = `SELECT pid FROM pg_stat_get_activity(NULL) WHERE wait_event_type IN ('Client', 'Lock') OR wait_event = 'PgSleep'
	OR backend_xid IS NULL AND wait_event IS DISTINCT FROM 'SyncRep' AND NOT EXISTS (SELECT FROM pg_prepared_xact())`

// ClaimedBackends finds and ends the backends that gateways have claimed.
type ClaimedBackends struct {
	p         *Postgres
	suspended func() bool

	mu      sync.Mutex       // held while backends are stopped
	stopped []procfs.Process // those that have yet to be continued
}

// NewClaimedBackends returns those of a server. suspended reports whether it must not run, for lack of a lease (PROTOCOL 4.5).
func NewClaimedBackends(p *Postgres, suspended func() bool) *ClaimedBackends {
	return &ClaimedBackends{p: p, suspended: suspended}
}

// Find returns the processes of the claims. Those of the cluster's own roles are never among them.
func (c *ClaimedBackends) Find(ctx context.Context, claims []clientauth.Claim) (found []procfs.Process, err error) {
	out, err := c.p.queryPooled(ctx, forMonitoring, `SELECT pid, host(client_addr), client_port FROM pg_stat_activity
		WHERE backend_type IN ('client backend', 'walsender') AND client_addr IS NOT NULL
		AND coalesce(usename, '') NOT IN ('`+conf.LocalRole+`', `+conf.QuoteLiteral(c.p.opt.ReplUser)+`)`)
	if err != nil {
		return nil, fmt.Errorf("find a gateway's backends: %w", err)
	}
	proc := procfs.NewReader()
	for _, r := range lastResult(out) {
		from, _ := netip.ParseAddrPort(net.JoinHostPort(r[1], r[2])) // an invalid one matches no claim
		b := clientauth.Backend{PID: uint32(parseUint(r[0])), From: from}
		process, lives := proc.Stat(int(b.PID))
		if lives && slices.ContainsFunc(claims, func(claim clientauth.Claim) bool { return claim.Matches(b, process.Start) }) {
			found = append(found, process)
		}
	}
	return found, nil
}

// Terminate signals those of the backends that cannot commit before they exit, and returns all that were still alive. The
// caller repeats it until none is left.
func (c *ClaimedBackends) Terminate(ctx context.Context, backends []procfs.Process) (alive []procfs.Process, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	proc := procfs.NewReader()
	alive = slices.DeleteFunc(slices.Clone(backends), func(b procfs.Process) bool { return !proc.Alive(b) })
	// Before any query, which may need a lightweight lock of a backend that an earlier call had to leave stopped.
	if err := c.continueStopped(proc); err != nil || len(alive) == 0 || c.suspended() {
		return alive, err
	}
	defer func() { err = errors.Join(err, c.continueStopped(proc)) }()
	due, err := c.cannotCommit(ctx, alive) // the others are not disturbed
	if err != nil || len(due) == 0 {
		return alive, err
	}
	due, err = c.stopAndLookAgain(ctx, proc, due)
	if err != nil {
		return alive, err
	}
	return alive, signalEach(proc, due, unix.SIGTERM)
}

// continueStopped continues the backends that were stopped here. While Postgres is suspended, that is left to the watchdog,
// or to the next call if the watchdog has been faster.
func (c *ClaimedBackends) continueStopped(proc *procfs.Reader) error {
	if len(c.stopped) == 0 || c.suspended() {
		return nil
	}
	err := signalEach(proc, c.stopped, unix.SIGCONT)
	if c.suspended() { // the suspension may have come before that signal
		return errors.Join(err, signalEach(proc, c.stopped, unix.SIGSTOP))
	}
	if err == nil {
		c.stopped = nil
	}
	return err
}

// stopAndLookAgain stops backends, and returns those that still cannot commit.
func (c *ClaimedBackends) stopAndLookAgain(ctx context.Context, proc *procfs.Reader, backends []procfs.Process) ([]procfs.Process, error) {
	limit, cancel := context.WithTimeout(ctx, stopLimit)
	defer cancel()
	c.stopped = append(c.stopped, backends...)
	if err := signalEach(proc, backends, unix.SIGSTOP); err != nil {
		return nil, err
	}
	runs := func(b procfs.Process) bool {
		now, lives := proc.Stat(b.PID)
		return lives && !now.Dead() && now.State != 'T'
	}
	// One that stops too late, as in a slow write, waits for the next call.
	stopping, done := context.WithTimeout(limit, stopLimit/2)
	defer done()
	_ = poll.Until(stopping, time.Millisecond, func() (bool, error) { return !slices.ContainsFunc(backends, runs), nil })
	due, err := c.cannotCommit(limit, slices.DeleteFunc(backends, runs))
	return slices.DeleteFunc(due, runs), err // the end of a suspension continues every process
}

func (c *ClaimedBackends) cannotCommit(ctx context.Context, backends []procfs.Process) ([]procfs.Process, error) {
	out, err := c.p.queryPooled(ctx, forMonitoring, cannotCommitSQL)
	if err != nil {
		return nil, fmt.Errorf("look at backends: %w", err)
	}
	listed := map[int]bool{}
	for _, r := range lastResult(out) {
		listed[int(parseUint(r[0]))] = true
	}
	return slices.DeleteFunc(slices.Clone(backends), func(b procfs.Process) bool { return !listed[b.PID] }), nil
}

func signalEach(proc *procfs.Reader, processes []procfs.Process, signal unix.Signal) (err error) {
	for _, p := range processes {
		err = errors.Join(err, proc.Signal(p, signal))
	}
	return err
}
