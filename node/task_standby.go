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
	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/internal/poll"
	"github.com/pgquorum/pgquorum/pgctl"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// The tasks, ordered by the node's agent, that run Postgres as a standby and connect it to its upstream, the server
// from which it streams. Postgres would follow any timeline that it finds, so these tasks keep it on the cluster's
// lineage: the timelines that lead to the last election. WAL of any other timeline is foreign.
//
// Stubs are placeholder history files. On an elected node they fill the numbers below the timeline that the election
// has assigned, so that the promotion can only take that one (PROTOCOL 5.6.b).

// startStandby starts Postgres in recovery and creates the members' slots. On an elected node, Primary says that the
// promotion follows, and the stubs fill the numbers between Parent and Timeline.
func (s *localServer) startStandby(ctx context.Context, t agent.Task) error {
	if t.Host != "" { // the data may need the upstream's WAL before Start can return
		upstreamSet := make(chan struct{})
		ctx, stop := context.WithCancel(ctx)
		go func() {
			defer close(upstreamSet)
			s.setUpstreamEarly(ctx, t)
		}()
		defer func() { stop(); <-upstreamSet }()
	}
	err := s.pg.Start(ctx, pgctl.StartSpec{Recovery: true, Settings: pgctl.StandbySettings(), Timeline: t.Timeline, History: t.Lineage, Elected: t.Primary})
	if errors.Is(err, pgctl.ErrNeedsWAL) {
		return fmt.Errorf("%w: %w", agent.ErrNeedsWAL, err)
	}
	if err != nil {
		return err
	}
	if t.Parent != 0 {
		if err := s.pg.AddStubs(t.Parent, t.Timeline); err != nil {
			return err
		}
	}
	// Best effort: slots are created after the promotion too, and Postgres may not accept connections yet.
	if t.Primary {
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		_, _ = s.pg.EnsureSlots(ctx, t.Members)
		return nil
	}
	_, err = s.pg.EnsureSlots(ctx, t.Members)
	return err
}

// setUpstream makes the standby follow another upstream. Before that it moves WAL of foreign timelines away
// (PROTOCOL 5.5.f).
func (s *localServer) setUpstream(ctx context.Context, t agent.Task) error {
	pg := s.pg
	s.releaseBallast(t) // on a nearly full disk, deletes the file that reserves space for the next timeline
	if err := s.fitToLineage(ctx, t); err != nil {
		return err
	}
	if t.Histories != nil { // sent by the upstream, which saves a distant WAL receiver some round trips
		if err := s.histories.Store(ctx, *t.Histories); err != nil {
			s.n.log.Debug("the history files are left to the wal receiver", "err", err)
		}
	}
	// The reload for the new upstream applies this too. restoreWALInitZero reverts it.
	if err := pg.SkipWALInitZero(!t.Tight); err != nil { // faster, but unsafe on a nearly full (tight) disk
		return err
	}
	return pg.SetUpstream(t.Host, t.Port, t.App)
}

// setUpstreamEarly sets the upstream of a new clone as soon as the postmaster runs. It cannot wait for startup to
// finish, because the clone may need the upstream's WAL to become consistent.
func (s *localServer) setUpstreamEarly(ctx context.Context, t agent.Task) {
	// The postmaster has its signal handlers once postmaster.pid exists. Before that, a SIGHUP could kill it.
	pidFile := filepath.Join(s.n.opt.Postgres.DataDir, "postmaster.pid")
	// A start that falls back to the last good configuration runs another postmaster, whose upstream is a dummy again.
	served := 0 // the PID of the postmaster that was last given the upstream
	for pace := poll.Begin(2 * time.Millisecond); pace.Next(ctx); {
		if pid := s.pg.Pid(); pid != 0 && pid != served && fsinfo.HasEntry(pidFile) && ctx.Err() == nil {
			served = pid
			if err := s.pg.SetUpstream(t.Host, t.Port, t.App); err != nil {
				s.n.log.Warn("set the upstream of a new clone", "err", err)
			}
		}
	}
}

// fitToLineage moves WAL outside the epoch's lineage away before a running standby follows or is promoted. If there was
// any, it restarts Postgres, which may have adopted the foreign timeline (PROTOCOL 5.5.f). Before following, it also
// cuts off an incomplete last record (5.5.i).
func (s *localServer) fitToLineage(ctx context.Context, t agent.Task) error {
	if t.Timeline == 0 { // this node does not know the lineage yet
		return nil
	}
	pg := s.pg
	var moved int
	var cut bool
	var err error
	if !t.CatchUp { // in a catch-up, a candidate fetches WAL from a standby, and no lineage is elected yet
		if moved, err = pg.MoveForeignWAL(t.Timeline, t.Lineage); err != nil {
			return err
		}
	}
	if t.Kind == agent.TaskSetUpstream {
		cut, err = pg.TruncatePartialRecord(t.Timeline, t.Lineage)
	}
	if moved == 0 && !cut {
		return err
	}
	if err == nil {
		_, err = pg.Stop(ctx, pgctl.StopSpec{Timeout: 2 * time.Second})
	}
	if err == nil {
		err = pg.Start(ctx, pgctl.StartSpec{Recovery: true, Settings: pgctl.StandbySettings()})
	}
	if err != nil {
		return fmt.Errorf("%w: %w", agent.ErrHalfStarted, err)
	}
	return nil
}

// checkAttach prepares this node to be a peer's upstream, and reports which WAL it can send (PROTOCOL 5.5.c).
func (s *localServer) checkAttach(ctx context.Context, t agent.Task) (agent.Result, error) {
	if t.Parent != 0 {
		if err := s.pg.AddStubs(t.Parent, t.Timeline); err != nil {
			return agent.Result{}, err
		}
		// A peer that streamed an incomplete record at the fork could acknowledge commits that it lacks. It has to wait
		// for the promotion (PROTOCOL 5.5.i).
		if half, err := s.pg.HasPartialRecord(cluster.HistoryEntry{Timeline: t.Parent, Switch: t.Fork}); half || err != nil {
			return agent.Result{HalfRecord: half}, err
		}
	}
	if err := s.pg.AdmitMembers(); err != nil { // to pg_hba.conf
		return agent.Result{}, err
	}
	oldest, err := s.pg.OldestWAL()
	if err != nil {
		return agent.Result{}, err
	}
	flush, err := s.pg.TerminateSender(ctx, t.Slot)
	return agent.Result{Flush: flush, Oldest: oldest, Histories: s.histories.Read(t.Claim.Timeline, t.HistoriesTo)}, err
}

// watchFlush reports this standby's flush LSN on a timeline to the agent whenever it advances. A promoted primary
// admits clients only after such reports: its own pg_stat_replication does not show a standby's timeline
// (PROTOCOL 5.7.c).
func (s *localServer) watchFlush(ctx context.Context, t agent.Task) error {
	if t.Unopened { // Postgres accepts no connections yet, so the WAL files are read, once
		p, err := s.pg.FlushedInFiles()
		if err == nil && p.Timeline == t.Timeline {
			s.n.loop.Post(agent.FlushSeen{Position: p})
		}
		return err
	}
	var last cluster.Position
	var hint poll.Hint
	history := filepath.Join(s.n.opt.Postgres.DataDir, "pg_wal", wal.HistoryName(t.Timeline)) // a receiver fetches it before it streams
	for pace := poll.Begin(2 * time.Millisecond); pace.Next(ctx); {
		if !hint.Due(t.Timeline == 1 || fsinfo.HasEntry(history)) { // Postgres is asked less often while streaming is unlikely
			continue
		}
		rec, err := s.pg.ReceiverStatus(ctx)
		if err != nil {
			return err
		}
		p := cluster.Position{Timeline: rec.Timeline, LSN: rec.Flushed}
		if p.Timeline == t.Timeline && p != last {
			last = p
			s.n.loop.Post(agent.FlushSeen{Position: p})
		}
	}
	return nil
}

func (s *localServer) resumeReplay(ctx context.Context) error {
	_, err := s.pg.ResumeReplay(ctx)
	return err
}
