// SPDX-License-Identifier: Apache-2.0

package pgconfig

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/internal/procfs"
)

// A promoted server must admit no client until enough standbys have its WAL, or a client could read what the next
// failover loses. Postgres has no switch for that, so pg_hba.conf serves as a gate. Closing it installs a file that
// rejects every role but pgquorum's, reloads, connects until such a probe is refused, and then terminates the sessions.
// Package gate does that. This file remembers the state, so that other writers of pg_hba.conf keep it.
//
// A change of the gate can carry Settings, such as the standbys that commits wait for, to save a failover one reload.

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

// CloseGateFor closes the gate unless it is closed already: only our roles may connect, and every other session is
// terminated (PROTOCOL 1.10). None of these starts another statement, but some may still be exiting: AwaitGateDrained
// waits for that. The same reload applies s. It is not written durably, because every start writes it again.
func (m *Manager) CloseGateFor(ctx context.Context, s Settings) error {
	if m.InPlace != nil {
		return m.Apply(s)
	}
	m.gate.switchMu.Lock()
	defer m.gate.switchMu.Unlock()
	changed, err := m.writeManaged(s, false)
	if err != nil {
		return fmt.Errorf("close gate: %w", err)
	}
	if m.server.Unopened() { // no session exists, and Postgres reloads before it handles the promote signal
		m.gate.reset(true)
		return errors.Join(durable.Replace(m.confFile("pg_hba.conf"), m.HBAText(true)), m.server.SignalReload())
	}
	st := m.gate.snapshot()
	switch {
	case !st.closed || st.closing == nil: // only a closing that has terminated the sessions counts
		return m.closeGate(ctx)
	case changed:
		return m.server.SignalReload()
	}
	return nil
}

// GateUnproved reports whether the gate was closed, but no probe connection got an answer, as when replay holds a lock
// that blocks all logins. The caller then closes it again after the promotion (PROTOCOL 1.10.b).
func (m *Manager) GateUnproved() bool { return m.gate.snapshot().unproved }

// CloseGateAgain closes the gate even if it is closed already.
func (m *Manager) CloseGateAgain(ctx context.Context) error {
	m.gate.switchMu.Lock()
	defer m.gate.switchMu.Unlock()
	return m.closeGate(ctx)
}

func (m *Manager) closeGate(ctx context.Context) error {
	g, pid, err := m.server.Gate()
	if err != nil {
		return fmt.Errorf("close gate: %w", err)
	}
	m.gate.reset(true)
	// Meanwhile the filter of the server log takes terminated sessions for our doing.
	defer m.Ending.Open()()
	c, err := g.Close(ctx, pid, m.HBAText(true))
	if err != nil {
		return err
	}
	m.gate.markTerminated(c, g.Unproved())
	return nil
}

// AwaitGateDrained waits until all sessions that closing the gate has terminated are gone.
func (m *Manager) AwaitGateDrained(ctx context.Context) error {
	c := m.gate.snapshot().closing
	if c == nil { // the gate has been closed since the server was started
		return nil
	}
	return c.WaitExited(ctx)
}

// OpenGate admits clients. It returns once new connections reach authentication.
func (m *Manager) OpenGate(ctx context.Context) error {
	m.gate.switchMu.Lock()
	defer m.gate.switchMu.Unlock()
	return m.openGate(ctx)
}

// OpenGateFor opens the gate and applies s with the same reload.
func (m *Manager) OpenGateFor(ctx context.Context, s Settings) error {
	if m.InPlace != nil {
		return m.Apply(s)
	}
	m.gate.switchMu.Lock()
	defer m.gate.switchMu.Unlock()
	if _, err := m.writeManaged(s, false); err != nil {
		return fmt.Errorf("open gate: %w", err)
	}
	return m.openGate(ctx)
}

func (m *Manager) openGate(ctx context.Context) error {
	if m.InPlace != nil {
		return nil
	}
	g, pid, err := m.server.Gate()
	if err != nil {
		return fmt.Errorf("open gate: %w", err)
	}
	m.gate.markOpen()
	// If Postgres cannot load the user's rules, the gate opens with the last ones that it could.
	return m.lastGood().openGate(ctx, g, pid)
}
