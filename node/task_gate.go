// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/pgctl"
)

// The gate is a pg_hba.conf that rejects every role but pgquorum's own. Closing it also terminates the clients'
// sessions. A server is promoted with the gate closed, so that no client writes before enough standbys have the start
// of its timeline. The agent decides when that is so, and then orders the admission.

// sessionExitWait is how long an admission waits for the end of sessions that were terminated (PROTOCOL 5.7.e).
const sessionExitWait = 500 * time.Millisecond

// admitWithoutStaleIndexes first takes the indexes out of use that have missed the writes of another primary (PROTOCOL 8.6.b).
func (s *localServer) admitWithoutStaleIndexes(ctx context.Context) (agent.Result, error) {
	withdrawn, err := s.pg.WithdrawStaleIndexes(ctx)
	if err != nil {
		return agent.Result{}, err
	}
	if withdrawn != "" {
		s.n.log.Info("indexes that standbys lack are out of use until they are rebuilt", "name", withdrawn)
	}
	return agent.Result{Withdrawn: withdrawn}, s.admit(ctx)
}

// admit opens the gate, once the settings are in force and terminated sessions have exited (PROTOCOL 5.7.e).
func (s *localServer) admit(ctx context.Context) error {
	pg := s.pg
	steps := newStepTimer()
	if err := pg.CheckSettings(ctx); err != nil {
		return err
	}
	steps.done("check_settings")
	// Running out of time is no error: a session that was told to terminate begins no further statement.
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
