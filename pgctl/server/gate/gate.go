// SPDX-License-Identifier: Apache-2.0

package gate

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/internal/poll"
	"github.com/pgquorum/pgquorum/internal/procfs"
)

// A promoted server accepts writes at once, but clients must wait until the cluster can keep their commits. Postgres
// has no switch for that, so the "gate" is one: a pg_hba.conf that rejects every role but ours (PROTOCOL 1.10).
//
// A reload is asynchronous, and does not affect existing sessions. So the order of Close matters:
//
//  1. Put the closed file in place, and send SIGHUP.
//  2. "Probe", that is begin a login, until one is rejected. Every backend that is forked later has the closed rules.
//  3. List the postmaster's children, which must include all older sessions, and send those SIGTERM.
//
// A "spare" is an idle session that a gateway has opened in advance. It may stay, because the gateway does not use it
// yet.

const (
	probeInterval = 200 * time.Microsecond
	// A probe that times out starts over. Under CPU saturation a short timeout would never see an answer.
	probeTimeout    = 5 * time.Second
	responseTimeout = time.Second // for callers that only test responsiveness
)

// Options identifies the server that the gate guards.
type Options struct {
	HBAFile         string // what hba_file names; replaced by rename
	Socket          string // path of a unix socket of this Postgres, for the probe
	LocalRole       string // our sessions, over the unix socket
	ReplicationRole string // our WAL senders
	ClusterName     string // the effective cluster_name, part of every process title
	Standby         bool   // replay may hold a lock that keeps every probe waiting until the promotion

	Doubt time.Duration // added to timeouts, on a starved machine

	Spares Spares // may be nil
}

// Spares knows the sessions that begin no statement until this server admits clients as the primary (PROTOCOL 16.28).
type Spares interface {
	// SparePort returns the client's port if a gateway vouches for this backend. It guards against a reused PID.
	SparePort(pid int) (port uint16, vouched bool)
}

func (g *Gate) isSpare(p procfs.Process) bool {
	if g.opt.Spares == nil {
		return false
	}
	port, vouched := g.opt.Spares.SparePort(p.PID)
	return vouched && strings.Contains(p.Title, fmt.Sprintf("(%d)", port))
}

// Gate closes and opens one Postgres. It is used by one goroutine at a time.
type Gate struct {
	opt      Options
	unproved bool
}

// Unproved reports that Close's probe got no answer. The postmaster has read the closed file, but nothing shows that it
// accepted the rules. Close the gate again after the promotion (PROTOCOL 1.10.b).
func (g *Gate) Unproved() bool { return g.unproved }

// New returns a gate; it changes nothing yet.
func New(o Options) *Gate { return &Gate{opt: o} }

// Swap renames a pg_hba.conf with this content into place and makes the postmaster read it. It proves nothing.
func (g *Gate) Swap(postmaster int, content []byte) error {
	if err := durable.Replace(g.opt.HBAFile, content); err != nil {
		return fmt.Errorf("write gate file: %w", err)
	}
	if err := unix.Kill(postmaster, unix.SIGHUP); err != nil {
		return fmt.Errorf("reload gate file: %w", err)
	}
	return nil
}

// Close closes the gate. On success every earlier session but the spares has been sent SIGTERM and begins no further statement.
// Terminator.WaitExited waits until they have exited.
func (g *Gate) Close(ctx context.Context, postmaster int, closed []byte) (*procfs.Terminator, error) {
	sessions := procfs.NewTerminator(postmaster, g.shouldTerminate)
	sessions.Exempt = g.isSpare
	defer sessions.Close()
	// The reload wakes every backend and leaves us little CPU, so most of /proc is read beforehand.
	if err := sessions.Prefetch(); err != nil {
		return nil, fmt.Errorf("close gate: %w", err)
	}
	if err := g.Swap(postmaster, closed); err != nil {
		return nil, err
	}
	end := func() error {
		if err := sessions.Add(); err != nil {
			return err
		}
		return sessions.WaitSignalled(ctx)
	}
	probing, cancel := ctx, func() {}
	if g.opt.Standby {
		probing, cancel = context.WithTimeout(ctx, responseTimeout+g.opt.Doubt)
	}
	defer cancel()
	open := false // a probe was not refused
	closes := func(a probeResponse) (bool, error) {
		if a.refusal.Code == codeTooManyConnections || a.refusal.Code == codeOutOfMemory {
			sessions.Exempt = nil
			return false, end() // nothing can be proved until a connection slot or lock is free
		}
		open = !a.rejectedByHBA()
		return !open, nil
	}
	err := g.probeUntil(probing, closes)
	// Only a standby's short time limit needs handling. If it has answered, the reload is merely late, and probing goes
	// on. If not, logins are blocked, and all that can be shown is that the postmaster has handled the signal.
	switch {
	case !errors.Is(err, context.DeadlineExceeded) || ctx.Err() != nil:
	case open:
		err = g.probeUntil(ctx, closes)
	default: // Postgres looks the role up in pg_authid before it looks at its rules
		g.unproved, err = true, g.AwaitReload(ctx)
	}
	if err == nil {
		err = end() // every session that comes later has the closed rules
	}
	if err != nil {
		return nil, fmt.Errorf("close gate: %w", err)
	}
	return sessions, nil
}

// ErrNotLoaded means that the postmaster has read pg_hba.conf, and kept its former rules.
var ErrNotLoaded = errors.New("postgres could not load pg_hba.conf")

// Open opens the gate, and waits until a client would be asked to authenticate.
func (g *Gate) Open(ctx context.Context, postmaster int, open []byte) error {
	if err := g.Swap(postmaster, open); err != nil {
		return err
	}
	// A postmaster that cannot parse the file keeps its former rules. So a rejection after the reload is final.
	reloaded := false
	if err := g.probeUntil(ctx, func(a probeResponse) (bool, error) {
		switch {
		case !a.rejectedByHBA():
			return a.kind == 'R', nil
		case reloaded:
			return false, ErrNotLoaded
		}
		reloaded = g.AwaitReload(ctx) == nil
		return false, nil
	}); err != nil {
		return fmt.Errorf("open gate: %w", err)
	}
	return nil
}

// Confirm returns nil if the postmaster has loaded the file that has the VersionLine of these rules, and ErrNotLoaded if
// it has another even after a reload. That line alone asks the probe for a cleartext password, in a database that is
// named after the checksum of the rules.
func (g *Gate) Confirm(ctx context.Context, postmaster int, rules string) error {
	for reloaded := false; ; reloaded = true {
		switch a, err := g.probeDatabase(ctx, versionName(rules)); {
		case err != nil || a.cleartext:
			return err
		case a.kind != 'R':
			return fmt.Errorf("probe gate: %s", a.refusal.Message)
		case reloaded:
			return ErrNotLoaded
		}
		if err := errors.Join(unix.Kill(postmaster, unix.SIGHUP), g.AwaitReload(ctx)); err != nil {
			return err
		}
	}
}

// Responds reports whether the server answers a startup packet, even with an error.
func (g *Gate) Responds(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, responseTimeout)
	defer cancel()
	_, err := g.probe(ctx)
	return err == nil
}

// probeUntil probes until the answer is as wanted.
func (g *Gate) probeUntil(ctx context.Context, want func(probeResponse) (bool, error)) error {
	var last error
	for pace := poll.Begin(probeInterval); ; {
		a, err := g.probe(ctx)
		if err != nil {
			last = err
		} else {
			ok, err := want(a)
			if ok || err != nil {
				return err
			}
			last = fmt.Errorf("probe answered %c %s %q", a.kind, a.refusal.Code, a.refusal.Message)
		}
		if !pace.Next(ctx) {
			return fmt.Errorf("%w; %w", last, ctx.Err())
		}
	}
}

// shouldTerminate reports whether closing the gate terminates the child with this process title.
func (g *Gate) shouldTerminate(title string) bool {
	switch procfs.Classify(title) {
	case procfs.KindClient:
		return !procfs.SessionOf(title, g.opt.LocalRole, g.opt.ClusterName)
	case procfs.KindSender:
		return !procfs.SenderOf(title, g.opt.ReplicationRole, g.opt.ClusterName)
	default:
		return false
	}
}
