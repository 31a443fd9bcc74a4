// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl"
)

func (s *shell) startStandby(ctx context.Context, t agent.Task) error {
	if t.Host != "" {
		ordered := make(chan struct{})
		ctx, stop := context.WithCancel(ctx)
		go func() {
			defer close(ordered)
			s.setUpstreamEarly(ctx, t)
		}()
		defer func() { stop(); <-ordered }()
	}
	err := s.n.pg.standby.Start(ctx, pgctl.StartSpec{Recovery: true, Settings: pgctl.Nobody(), Timeline: t.Timeline, History: t.Lineage, Elected: t.Primary})
	if errors.Is(err, pgctl.ErrNeedsWAL) {
		return fmt.Errorf("%w: %w", agent.ErrNeedsWAL, err)
	}
	if err != nil {
		return err
	}
	if t.Parent != 0 {
		if err := s.n.pg.standby.AddStubs(t.Parent, t.Timeline); err != nil {
			return err
		}
	}
	if t.Primary { // they are made after the promotion too, and perhaps nobody gets in before
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		_, _ = s.n.pg.standby.EnsureSlots(ctx, t.Members)
		return nil
	}
	_, err = s.n.pg.standby.EnsureSlots(ctx, t.Members)
	return err
}

// setUpstream makes the standby follow another upstream. Before that it moves WAL of foreign timelines away (PROTOCOL 5.5.f).
func (s *shell) setUpstream(ctx context.Context, t agent.Task) error {
	pg := s.n.pg.standby
	s.releaseBallast(t)
	if err := s.fitToLineage(ctx, t); err != nil {
		return err
	}
	// Postgres reads this setting with the order below. restoreWALInitZero takes it back.
	if err := pg.QuickWAL(!t.Tight); err != nil {
		return err
	}
	return pg.Order(t.Host, t.Port, t.App)
}

// setUpstreamEarly names the upstream of a new copy as soon as there is a postmaster. It cannot wait for the end of the start: that comes
// when the copy is consistent, for which the copy may need WAL of the upstream.
func (s *shell) setUpstreamEarly(ctx context.Context, t agent.Task) {
	tick := time.NewTicker(2 * time.Millisecond)
	defer tick.Stop()
	// The postmaster's signal handlers are there when its pid file is. Before, the SIGHUP of an order could end it.
	pidFile := filepath.Join(s.n.opt.Postgres.DataDir, "postmaster.pid")
	for !s.n.pg.standby.Running() || !exists(pidFile) {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
	if err := s.n.pg.standby.Order(t.Host, t.Port, t.App); err != nil {
		s.n.log.Warn("order the upstream of a new copy", "err", err)
	}
}

// fitToLineage moves WAL away that is not of the epoch's lineage, before a running standby follows or is promoted. If there was any,
// Postgres is started again, because it may have adopted the foreign timeline (PROTOCOL 5.5.f). One that follows also loses half a record (5.5.i).
func (s *shell) fitToLineage(ctx context.Context, t agent.Task) error {
	if t.Timeline == 0 { // this node does not know the lineage yet
		return nil
	}
	pg := s.n.pg.standby
	var moved int
	var cut bool
	var err error
	if !t.CatchUp { // no lineage is elected yet
		if moved, err = pg.MoveForeign(t.Timeline, t.Lineage); err != nil {
			return err
		}
	}
	if t.Kind == agent.TaskOrder {
		cut, err = pg.CutHalfRecord(t.Timeline, t.Lineage)
	}
	if moved == 0 && !cut {
		return err
	}
	if err == nil {
		_, err = pg.Stop(ctx, pgctl.StopSpec{Timeout: 2 * time.Second})
	}
	if err == nil {
		err = pg.Start(ctx, pgctl.StartSpec{Recovery: true, Settings: pgctl.Nobody()})
	}
	if err != nil {
		return fmt.Errorf("%w: %w", agent.ErrHalfStarted, err)
	}
	return nil
}

func (s *shell) checkAttach(ctx context.Context, t agent.Task) (agent.Result, error) {
	if t.Parent != 0 {
		if err := s.n.pg.standby.AddStubs(t.Parent, t.Timeline); err != nil {
			return agent.Result{}, err
		}
		if half, err := s.n.pg.standby.HalfRecord(cluster.HistoryEntry{Timeline: t.Parent, Switch: t.Fork}); half || err != nil {
			return agent.Result{HalfRecord: half}, err
		}
	}
	if err := s.n.pg.standby.AdmitMembers(); err != nil {
		return agent.Result{}, err
	}
	oldest, err := s.n.pg.standby.OldestWAL()
	if err != nil {
		return agent.Result{}, err
	}
	flush, err := s.n.pg.standby.EndSender(ctx, t.Slot)
	return agent.Result{Flush: flush, Oldest: oldest}, err
}

// watchFlush tells the machine how much WAL of a timeline this standby has on disk, each time that grows (PROTOCOL 5.7.c).
func (s *shell) watchFlush(ctx context.Context, t agent.Task) error {
	if t.Unopened {
		p, err := s.n.pg.standby.FlushedInFiles()
		if err == nil && p.Timeline == t.Timeline {
			s.n.loop.Post(agent.FlushSeen{Position: p})
		}
		return err
	}
	tick := time.NewTicker(2 * time.Millisecond)
	defer tick.Stop()
	var last cluster.Position
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
		rec, err := s.n.pg.standby.Received(ctx)
		if err != nil {
			return err
		}
		p := cluster.Position{Timeline: rec.Timeline, LSN: rec.Flushed}
		if p.Timeline == t.Timeline && p != last {
			last = p
			s.n.loop.Post(agent.FlushSeen{Position: p})
		}
	}
}

func (s *shell) resumeReplay(ctx context.Context) error {
	_, err := s.n.pg.standby.ResumeReplay(ctx)
	return err
}
