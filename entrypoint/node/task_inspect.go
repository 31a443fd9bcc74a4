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
	"github.com/pgquorum/pgquorum/pgctl/wal"
)

// orphanLimit bounds the wait for leftover processes before the end of WAL is read. One may be a user's shell.
const orphanLimit = 500 * time.Millisecond

// inspect reads the state of the data directory and, if Postgres is down, the end of its WAL.
func (s *localServer) inspect(ctx context.Context) (agent.Result, error) {
	if err := s.pg.ResumeInstall(); err != nil {
		return agent.Result{}, err
	}
	r, err := s.inspectDataDir(ctx)
	if err == nil {
		r.Beside, err = s.pg.AlternateDataDir()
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
	if d.Outside && !s.isSoleCopy() {
		return agent.Result{Disk: cluster.DiskOutside, System: d.Control.SystemID}, nil
	}
	switch d.Kind {
	case pgctl.Empty:
		return agent.Result{Disk: cluster.DiskEmpty}, nil
	case pgctl.Interrupted:
		return agent.Result{Disk: cluster.DiskInterrupted}, nil
	case pgctl.Incomplete:
		s.n.log.Warn("data directory is incomplete", "reason", d.Why)
		p := s.pg.Position(ctx)
		return agent.Result{Disk: cluster.DiskInterrupted, Position: p.Position}, nil
	case pgctl.Foreign:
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
	limit, cancel := context.WithTimeout(ctx, orphanLimit)
	defer cancel()
	// A WAL receiver can outlive its postmaster for a moment, and acknowledge more.
	if err := s.pg.Gone(limit); err != nil {
		s.n.log.Debug("the end of wal is read while other processes run", "reason", err.Error())
	}
	p := s.pg.Position(ctx)
	if !p.Known {
		s.n.log.Warn("end of wal is not known", "reason", p.Why)
	}
	needs := cluster.Position{Timeline: d.Control.MinRecoveryTimeline, LSN: d.Control.MinRecoveryPoint}
	if st := s.n.fsm.State(); p.Claim && st != nil && st.NeverReaches(r.System, needs) {
		s.n.log.Warn("data directory is incomplete", "reason", "it needs WAL that the cluster has abandoned")
		return agent.Result{Disk: cluster.DiskInterrupted}, nil // the floor was stored before the rewind
	}
	r.Known, r.Claim, r.Position, r.Crashed = p.Known, p.Claim, p.Position, d.Control.State != wal.StateShutDown
	r.History = s.timelineHistory(max(r.DiskTL, r.Position.Timeline))
	if r.Known || r.Claim {
		r.Break = s.n.files.mark.check(p.Extent)
	}
	return r, nil
}

// isSoleCopy reports whether the cluster may accept writes made to this node's data from outside: it is new, or no
// other node holds its commits.
func (s *localServer) isSoleCopy() bool {
	st := s.n.fsm.State()
	return st == nil || st.Phase == cluster.PhaseBlank || (st.Primary() == s.n.opt.Agent.Self && len(st.D.Set) == 1 && st.Pending == nil)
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
