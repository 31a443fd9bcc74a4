// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/pgctl"
)

// sessionExitWait is how long an admission waits for the end of sessions that were terminated (PROTOCOL 5.7.e).
const sessionExitWait = 500 * time.Millisecond

// admit opens the gate, once the settings are in force and terminated sessions have exited (PROTOCOL 5.7.e).
func (s *localServer) admit(ctx context.Context) error {
	pg := s.pg
	steps := newStepTimer()
	if err := pg.CheckSettings(ctx); err != nil {
		return err
	}
	steps.done("check_settings")
	gone, cancel := context.WithTimeout(ctx, sessionExitWait)
	defer cancel()
	if err := pg.AwaitGateDrained(gone); err != nil && gone.Err() == nil {
		return err
	}
	steps.done("sessions_gone")
	err := pg.OpenGate(ctx)
	s.comparePasswordDue.Store(err == nil)
	steps.done("open_gate")
	s.n.log.Debug("admission", steps.attrs()...)
	return err
}

func (s *localServer) closeGate(ctx context.Context, t agent.Task) error {
	return s.pg.CloseGateFor(ctx, taskSettings(t))
}

func (s *localServer) openStandbyGate(ctx context.Context) error {
	return s.pg.OpenGateFor(ctx, pgctl.StandbySettings())
}
