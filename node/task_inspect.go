// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// The task by which the agent learns what is in the data directory, and where its WAL ends. That position decides
// elections, so it must never claim WAL that the node lacks, and the WAL must not grow after it is read.

// orphanLimit bounds the wait for leftover processes before the end of WAL is read. One may be a user's shell.
const orphanLimit = 500 * time.Millisecond

// inspect reads the state of the data directory and, if Postgres is down, the end of its WAL.
func (s *localServer) inspect(ctx context.Context) (agent.Result, error) {
	if err := s.pg.ResumeInstall(); err != nil { // completes an interrupted switch to upgraded or restored data
		return agent.Result{}, err
	}
	r, err := s.inspectDataDir(ctx)
	if err == nil {
		r.Beside, err = s.pg.AlternateDataDir() // the second data directory of an upgrade or a restore, if any
	}
	return r, err
}

func (s *localServer) inspectDataDir(ctx context.Context) (agent.Result, error) {
	d, err := s.pg.Disk(ctx)
	if errors.Is(err, wal.ErrControlChecksum) {
		err = fmt.Errorf("%w%s", err, damagedFix)
	}
	if err != nil {
		return agent.Result{}, err
	}
	// Somebody has run a server of their own on this data. Its writes are on no other node, and the others' are not here.
	if d.Outside && !s.isSoleCopy() {
		return agent.Result{Disk: cluster.DiskOutside, System: d.Control.SystemID}, nil
	}
	switch d.Kind {
	case pgctl.Empty:
		return agent.Result{Disk: cluster.DiskEmpty}, nil
	case pgctl.Interrupted: // left by an interrupted init, rewind or clone
		return agent.Result{Disk: cluster.DiskInterrupted}, nil
	case pgctl.Incomplete: // it lacks a tablespace, so only a clone helps; but its WAL shows what the node has acknowledged
		s.n.log.Warn("data directory is incomplete", "reason", d.Why)
		p := s.pg.Position(ctx)
		return agent.Result{Disk: cluster.DiskInterrupted, Position: p.Position}, nil
	case pgctl.Foreign: // files, but no data directory of this version of Postgres
		return agent.Result{}, fmt.Errorf("inspect %s: %s", s.n.opt.Postgres.DataDir, d.Why)
	case pgctl.Present:
	}
	r := agent.Result{
		Disk: cluster.DiskPresent, System: d.Control.SystemID, DiskTL: d.Control.CheckpointTimeline,
		HighestTL: d.Highest,
	}
	if s.pg.Running() {
		return r, nil
	}
	wasStoppedAsPrimary := d.Control.State == wal.StateShutDown && !d.Standby
	if !wasStoppedAsPrimary {
		s.awaitOrphans(ctx)
	}
	p := s.pg.Position(ctx)
	if !p.Known {
		s.n.log.Warn("end of wal is not known", "reason", p.Why)
	}

	// After a rewind or a clone, the end of WAL is only a "claim": the data is consistent once replay has got further.
	// If the cluster has meanwhile gone on without that WAL, it never will.
	needs := cluster.Position{Timeline: d.Control.MinRecoveryTimeline, LSN: d.Control.MinRecoveryPoint}
	state := s.n.fsm.State()
	if p.Claim && state != nil && state.NeverReaches(r.System, needs) {
		s.n.log.Warn("data directory is incomplete", "reason", "it needs WAL that the cluster has abandoned")
		// No position is needed: the node has stored how far its WAL reached before the rewind.
		return agent.Result{Disk: cluster.DiskInterrupted}, nil
	}
	r.Known, r.Claim, r.Position = p.Known, p.Claim, p.Position
	r.Crashed = d.Control.State != wal.StateShutDown
	r.History = s.timelineHistory(max(r.DiskTL, r.Position.Timeline))
	if r.Known || r.Claim {
		r.Break = s.n.files.mark.check(p.Extent) // does the WAL still reach as far as this node last recorded?
	}
	return r, nil
}

// awaitOrphans waits for a WAL receiver, which can outlive its postmaster for a moment and acknowledge more.
func (s *localServer) awaitOrphans(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, orphanLimit)
	defer cancel()
	if err := s.pg.Gone(ctx); err != nil {
		s.n.log.Debug("the end of wal is read while other processes run", "reason", err.Error())
	}
}

// isSoleCopy reports whether the cluster may accept writes made to this node's data from outside: it is new, or no
// other node holds its commits.
func (s *localServer) isSoleCopy() bool {
	st := s.n.fsm.State()
	if st == nil || st.Phase == cluster.PhaseBlank {
		return true
	}
	// D.Set has the nodes that hold the commits, including the primary. Pending is a change of that set in progress.
	hasNoSynchronousStandby := len(st.D.Set) == 1 && st.Pending == nil
	return st.Primary() == s.n.opt.Agent.Self && hasNoSynchronousStandby
}

// timelineHistory reads the history file of a timeline. A failure is only logged.
func (s *localServer) timelineHistory(newest cluster.Timeline) cluster.History {
	h, err := wal.ReadHistory(s.n.opt.Postgres.DataDir+"/pg_wal", newest)
	if err != nil {
		s.n.log.Debug("no history of the newest timeline", "timeline", newest, "err", err)
	}
	return h
}

func (s *localServer) xactStatus(ctx context.Context, t agent.Task) (agent.Result, error) {
	f, err := s.pg.XactStatus(ctx, t.Transaction)
	return agent.Result{Fate: f}, err
}
