// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/pgquorum/pgquorum/durable"
	"github.com/pgquorum/pgquorum/pgctl/conf"
	"github.com/pgquorum/pgquorum/pgctl/gate"
	"github.com/pgquorum/pgquorum/pgctl/procfs"
	"github.com/pgquorum/pgquorum/pgctl/upstream"
)

// gateKeeper tracks the gate: the part of the generated pg_hba.conf that keeps clients out (PROTOCOL 1.10).
type gateKeeper struct {
	switchMu sync.Mutex // held while the gate is being opened or closed

	mu    sync.Mutex
	state gateState
}

func (g *gateKeeper) snapshot() gateState {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.state
}

// reset records that pg_hba.conf is about to be written open or closed, and that no session was terminated yet.
func (g *gateKeeper) reset(closed bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.state.closed, g.state.closing = closed, nil
}

// markTerminated records the outcome of closing the gate.
func (g *gateKeeper) markTerminated(sessions *procfs.Terminator, unproved bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.state.closing, g.state.unproved = sessions, unproved
}

func (g *gateKeeper) markOpen() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.state.closed, g.state.closing, g.state.unproved = false, nil, false
}

func (g *gateKeeper) setAdmitted(from []string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.state.admitted = from
}

// gateState is the gate as it was last written.
type gateState struct {
	closed   bool
	unproved bool               // it was closed, but no probe connection got an answer
	closing  *procfs.Terminator // the sessions that closing it has terminated; nil: it is open, or was closed from the start
	admitted []string           // the addresses from which the replication role may connect
}

// runningGate returns the gate of the running server, and the PID of its postmaster.
func (p *Postgres) runningGate() (*gate.Gate, int, error) {
	s := p.supervisor.current()
	if s == nil {
		return nil, 0, ErrNotRunning
	}
	dir, port, err := s.address()
	if err != nil {
		return nil, 0, err
	}
	return gate.New(gate.Options{
		HBAFile: p.confFile("pg_hba.conf"), Socket: upstream.SocketPath(dir, port),
		LocalRole: conf.LocalRole, ReplicationRole: p.opt.ReplUser, ClusterName: s.clusterName, Standby: exists(p.dataFile("standby.signal")),
		Doubt: p.doubt(),
	}), s.child.Pid(), nil
}

// CloseGateFor closes the gate unless it is closed already: only our roles may connect, and every other session is
// terminated (PROTOCOL 1.10). None of these starts another statement, but some may still be exiting: AwaitGateDrained
// waits for that. The same reload applies s. It is not written durably, because every start writes it again.
func (p *Postgres) CloseGateFor(ctx context.Context, s Settings) error {
	p.gate.switchMu.Lock()
	defer p.gate.switchMu.Unlock()
	changed, err := p.writeManaged(s, false)
	if err != nil {
		return fmt.Errorf("close gate: %w", err)
	}
	if p.isUnopened() { // no session exists, and Postgres reloads before it handles the promote signal
		p.gate.reset(true)
		return errors.Join(durable.Replace(p.confFile("pg_hba.conf"), p.HBAText(true)), p.signalReload())
	}
	st := p.gate.snapshot()
	switch {
	case !st.closed || st.closing == nil:
		return p.closeGate(ctx)
	case changed:
		return p.signalReload()
	}
	return nil
}

func (p *Postgres) closeGate(ctx context.Context) error {
	g, pid, err := p.runningGate()
	if err != nil {
		return fmt.Errorf("close gate: %w", err)
	}
	p.gate.reset(true)
	c, err := g.Close(ctx, pid, p.HBAText(true))
	if err != nil {
		return err
	}
	p.gate.markTerminated(c, g.Unproved())
	return nil
}

// AwaitGateDrained waits until all sessions that closing the gate has terminated are gone.
func (p *Postgres) AwaitGateDrained(ctx context.Context) error {
	c := p.gate.snapshot().closing
	if c == nil { // the gate has been closed since the server was started
		return nil
	}
	return c.WaitExited(ctx)
}

// OpenGate admits clients. It returns once new connections reach authentication.
func (p *Postgres) OpenGate(ctx context.Context) error {
	p.gate.switchMu.Lock()
	defer p.gate.switchMu.Unlock()
	return p.openGate(ctx)
}

// OpenGateFor opens the gate and applies s with the same reload.
func (p *Postgres) OpenGateFor(ctx context.Context, s Settings) error {
	p.gate.switchMu.Lock()
	defer p.gate.switchMu.Unlock()
	if _, err := p.writeManaged(s, false); err != nil {
		return fmt.Errorf("open gate: %w", err)
	}
	return p.openGate(ctx)
}

func (p *Postgres) openGate(ctx context.Context) error {
	g, pid, err := p.runningGate()
	if err != nil {
		return fmt.Errorf("open gate: %w", err)
	}
	p.gate.markOpen()
	return p.lastGood().openGate(ctx, g, pid)
}
