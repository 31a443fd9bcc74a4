// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"errors"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/pgctl"
)

// The tasks that make the local Postgres read-write, by a promotion or by a start, once the node's agent has decided
// so. Both leave the gate closed: pg_hba.conf rejects every role but pgquorum's until a later task admits clients.
//
// A primary may write only under a lease from the voters. The watchdog is a separate process that suspends Postgres
// when the lease runs out, even if PID 1 hangs. So it must know the deadline before the first write.

// promote closes the gate and promotes the standby to the elected timeline (PROTOCOL 5.6). Clients stay out until
// admit.
func (s *localServer) promote(ctx context.Context, t agent.Task) (agent.Result, error) {
	pg := s.pg
	steps := newStepTimer()
	if err := s.fitToLineage(ctx, t); err != nil { // moves away WAL of timelines that do not lead to the elected one
		return agent.Result{}, err
	}
	// Postgres takes the first timeline number that has no history file. Stubs are placeholder files for the numbers
	// below the one that the election has assigned (PROTOCOL 5.6.b). They are written while the gate closes, to save
	// time.
	saved := make(chan error, 1)
	go func() { saved <- errors.Join(s.prepareForWrites(ctx, t), pg.AddStubs(t.Parent, t.Timeline)) }()
	err := pg.CloseGateFor(ctx, taskSettings(t))
	if err = errors.Join(err, <-saved); err != nil {
		return agent.Result{}, err
	}
	steps.done("close_gate")
	checked := make(chan error, 1)
	go func() { checked <- pg.AwaitSettings(ctx) }() // admission needs that, and checks again if this fails
	p, err := pg.Promote(ctx, t.Timeline, t.Elected)
	steps.done("promote")
	if e := <-checked; e != nil && err == nil {
		s.n.log.Warn("settings are not in force yet", "err", e)
	}
	steps.done("check_settings")
	s.n.log.Debug("promotion", steps.attrs()...)
	return agent.Result{Switch: p.Switch, NextXID: p.NextXID, Flush: p.Flushed}, err
}

// startPrimary starts Postgres read-write, with the gate closed.
func (s *localServer) startPrimary(ctx context.Context, t agent.Task) (agent.Result, error) {
	if err := s.prepareForWrites(ctx, t); err != nil {
		return agent.Result{}, err
	}
	if err := s.pg.Start(ctx, pgctl.StartSpec{Settings: taskSettings(t), GateClosed: true}); err != nil {
		return agent.Result{}, err
	}
	return s.prepareForStandbys(ctx, t, agent.Result{})
}

// prepareForWrites must precede a promotion or a read-write start. It releases the ballast if necessary, records that a
// primary ran here, and waits for the watchdog. A promotion runs it while the gate closes, so it adds no latency.
func (s *localServer) prepareForWrites(ctx context.Context, t agent.Task) error {
	s.releaseBallast(t) // a file that reserves disk space for the timeline's first segment
	return errors.Join(s.n.files.saveServed(), s.waitWatchdogArmed(ctx))
}

// prepareForStandbys creates the replication role and slots. It also reads the first flush LSN after recovery, which
// enough standbys must reach before clients are admitted (PROTOCOL 5.7.c).
func (s *localServer) prepareForStandbys(ctx context.Context, t agent.Task, r agent.Result) (agent.Result, error) {
	if r.Flush == 0 {
		st, err := s.pg.Observe(ctx)
		if err != nil {
			return r, err
		}
		r.Flush = st.Flush
	}
	if _, err := s.pg.EnsureRoles(ctx); err != nil {
		return r, err
	}
	_, err := s.pg.EnsureSlots(ctx, t.Members)
	return r, err
}
