// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/entrypoint/archive"
	"github.com/pgquorum/pgquorum/internal/pgctl/indexcheck"
	"github.com/pgquorum/pgquorum/pgctl"
	"github.com/pgquorum/pgquorum/pgctl/discarded"
	"github.com/pgquorum/pgquorum/pgctl/wal"
)

// sessionExitWait is how long an admission waits for the end of sessions that were terminated (PROTOCOL 5.7.e).
const sessionExitWait = 500 * time.Millisecond

// dispatchTask does one task on Postgres.
func (s *shell) dispatchTask(ctx context.Context, t agent.Task, progress func(string)) (agent.Result, error) {
	pg := s.n.pg
	switch t.Kind {
	case agent.TaskKill:
		return agent.Result{}, s.kill(ctx, t)
	case agent.TaskStop:
		if _, err := pg.Stop(ctx, pgctl.StopSpec{Patience: t.Patience, Timeout: max(t.Shutdown, agent.ShutdownLimit)}); err != nil {
			return agent.Result{}, err
		}
		return s.inspect(context.WithoutCancel(ctx)) // a cancel only ends the patience with sessions: Postgres has stopped
	case agent.TaskFence:
		f, err := pg.Fence(ctx)
		return agent.Result{Known: f.Known, Position: f.Position, HighestTL: f.Highest, Backlog: f.Backlog, History: s.timelineHistory(f.Position.Timeline)}, err
	case agent.TaskLook:
		return s.inspect(ctx)
	case agent.TaskInit:
		if err := s.initDataDir(ctx, progress); err != nil {
			return agent.Result{}, err
		}
		return s.inspect(ctx)
	case agent.TaskPrepare:
		return s.prepareFounder(ctx)
	case agent.TaskRecovery:
		err := s.startStandby(ctx, t)
		return agent.Result{Ended: exitCause(err)}, err
	case agent.TaskPrimary:
		return s.startPrimary(ctx, t)
	case agent.TaskPromote:
		return s.promote(ctx, t)
	case agent.TaskAdmit:
		return agent.Result{}, s.admit(ctx)
	case agent.TaskSettle:
		return s.applySyncSettings(ctx, t)
	case agent.TaskOrder:
		return agent.Result{}, s.setUpstream(ctx, t)
	case agent.TaskClone, agent.TaskRewind:
		return s.rejoin(ctx, t, progress)
	case agent.TaskHandover:
		return s.stopForSwitchover(ctx, t)
	case agent.TaskRehearse, agent.TaskMakeNew, agent.TaskUpgrade, agent.TaskInstall, agent.TaskDropOther, agent.TaskAnalyze:
		return s.upgrade(ctx, t)
	case agent.TaskCheckpoint:
		return agent.Result{}, errors.Join(pg.Checkpoint(ctx), pg.Checkpoint(ctx))
	case agent.TaskCheckAttach:
		return s.checkAttach(ctx, t)
	case agent.TaskWatchFlush:
		return agent.Result{}, s.watchFlush(ctx, t)
	case agent.TaskKeepHouse:
		return s.maintain(ctx, t)
	case agent.TaskWrites:
		return agent.Result{}, s.setReadOnly(ctx, t)
	case agent.TaskFirstChkpt, agent.TaskMakeRoom:
		return agent.Result{}, pg.Checkpoint(ctx)
	case agent.TaskResume:
		return agent.Result{}, s.resumeReplay(ctx)
	case agent.TaskConfirmClone:
		return agent.Result{}, pg.ConfirmStreaming()
	case agent.TaskCloseGate:
		return agent.Result{}, pg.CloseGateFor(ctx, taskSettings(t))
	case agent.TaskOpenGate:
		return agent.Result{}, pg.OpenGateFor(ctx, pgctl.Nobody())
	case agent.TaskMakeBallast:
		return agent.Result{}, s.makeBallast(ctx)
	case agent.TaskCompare:
		return s.checkVersions(ctx, t, progress)
	case agent.TaskFate:
		return s.xactStatus(ctx, t)
	}
	return agent.Result{}, fmt.Errorf("unknown task %q", t.Kind)
}

func (s *shell) checkVersions(ctx context.Context, t agent.Task, progress func(string)) (agent.Result, error) {
	job := indexcheck.Job{Needed: t.Checks, Rebuild: t.Rebuild}
	if t.Primary {
		job.Epoch = t.Epoch
	}
	found, texts, err := s.n.pg.Compare(ctx, job, progress)
	return agent.Result{
		Differs: append(found.Differs, texts.Differs...), Lacks: found.Lacks, Texts: texts.Texts, Rebuild: texts.Rebuild,
		Advice: slices.Concat(found.Lowered.Advice(), found.Updates, texts.Advice, found.Unlogged), Weak: len(found.Lowered), NotCopied: found.NotCopied,
	}, err
}

func (s *shell) kill(ctx context.Context, t agent.Task) error {
	if err := s.n.pg.Kill(); err != nil {
		return err
	}
	s.n.loop.Post(agent.Killed{ID: t.ID})
	return s.n.pg.Gone(ctx)
}

// isSoleCopy reports whether a cluster may go on with whatever was written to this node's data: a new one, and one in which nobody else
// holds commits.
func (s *shell) isSoleCopy() bool {
	st := s.n.fsm.State()
	return st == nil || st.Phase == cluster.PhaseBlank || st.Primary() == s.n.opt.Agent.Self && len(st.D.Set) == 1 && st.Pending == nil
}

// inspect reads the disk and, when no Postgres runs, the end of its WAL.
func (s *shell) inspect(ctx context.Context) (agent.Result, error) {
	r, err := s.inspectDataDir(ctx)
	if err == nil {
		r.Beside, err = s.n.pg.Other()
	}
	return r, err
}

func (s *shell) inspectDataDir(ctx context.Context) (agent.Result, error) {
	d, err := s.n.pg.Disk(ctx)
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
		p := s.n.pg.Position(ctx)
		return agent.Result{Disk: cluster.DiskInterrupted, Position: p.Position}, nil
	case pgctl.Foreign:
		return agent.Result{}, fmt.Errorf("look at %s: %s", s.n.opt.Postgres.DataDir, d.Why)
	case pgctl.Present:
	}
	r := agent.Result{Disk: cluster.DiskPresent, System: d.Control.SystemID, DiskTL: d.Control.CheckpointTimeline, HighestTL: d.Highest}
	if s.n.pg.Running() {
		return r, nil
	}
	limit, cancel := context.WithTimeout(ctx, orphanLimit)
	defer cancel()
	if err := s.n.pg.Gone(limit); err != nil { // a WAL receiver can outlive its postmaster for a moment, and acknowledge more
		s.n.log.Debug("the end of wal is read while other processes run", "reason", err.Error())
	}
	p := s.n.pg.Position(ctx)
	if !p.Known {
		s.n.log.Warn("end of wal is not known", "reason", p.Why)
	}
	needs := cluster.Position{Timeline: d.Control.MinRecoveryTimeline, LSN: d.Control.MinRecoveryPoint}
	if st := s.n.fsm.State(); p.Claim && st != nil && st.NeverReaches(r.System, needs) {
		s.n.log.Warn("data directory is incomplete", "reason", "it needs WAL that the cluster went on without")
		return agent.Result{Disk: cluster.DiskInterrupted}, nil // the floor was stored before the rewind
	}
	r.Known, r.Claim, r.Position, r.Crashed = p.Known, p.Claim, p.Position, d.Control.State != wal.StateShutDown
	r.History = s.timelineHistory(max(r.DiskTL, r.Position.Timeline))
	return r, nil
}

// timelineHistory is that of the newest timeline of the data, if it can be read.
func (s *shell) timelineHistory(newest cluster.Timeline) cluster.History {
	h, err := wal.ReadHistory(s.n.opt.Postgres.DataDir+"/pg_wal", newest)
	if err != nil {
		s.n.log.Debug("no history of the newest timeline", "timeline", newest, "err", err)
	}
	return h
}

func (s *shell) prepareFounder(ctx context.Context) (agent.Result, error) {
	if err := s.n.pg.Prepare(ctx); err != nil {
		return agent.Result{}, err
	}
	r, err := s.inspect(ctx)
	if err != nil {
		return r, err
	}
	if r.DiskTL > 1 {
		if r.Base, err = wal.ReadHistory(s.n.opt.Postgres.DataDir+"/pg_wal", r.DiskTL); err != nil {
			return r, err
		}
	}
	return r, nil
}

// exitCause returns why Postgres ended, if the task failed for that reason.
func exitCause(err error) agent.Exited {
	var x pgctl.Exit
	if errors.As(err, &x) {
		return exitEvent(x)
	}
	return agent.Exited{}
}

func exitEvent(x pgctl.Exit) agent.Exited {
	return agent.Exited{Why: x.Error(), Refused: x.ReplicasRefused(), OutOfMemory: x.OutOfMemory}
}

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
	err := s.n.pg.Start(ctx, pgctl.StartSpec{Recovery: true, Settings: pgctl.Nobody(), Timeline: t.Timeline, History: t.Lineage, Elected: t.Primary})
	if errors.Is(err, pgctl.ErrNeedsWAL) {
		return fmt.Errorf("%w: %w", agent.ErrNeedsWAL, err)
	}
	if err != nil {
		return err
	}
	if t.Parent != 0 {
		if err := s.n.pg.AddStubs(t.Parent, t.Timeline); err != nil {
			return err
		}
	}
	if t.Primary { // they are made after the promotion too, and perhaps nobody gets in before
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		_, _ = s.n.pg.EnsureSlots(ctx, t.Members)
		return nil
	}
	_, err = s.n.pg.EnsureSlots(ctx, t.Members)
	return err
}

// setUpstream makes the standby follow another upstream. Before that it moves WAL of foreign timelines away (PROTOCOL 5.5.f).
func (s *shell) setUpstream(ctx context.Context, t agent.Task) error {
	pg := s.n.pg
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
	for !s.n.pg.Running() || !exists(pidFile) {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
	if err := s.n.pg.Order(t.Host, t.Port, t.App); err != nil {
		s.n.log.Warn("order the upstream of a new copy", "err", err)
	}
}

// orphanLimit is how long the end of WAL is not read because processes are left. They may be somebody's shell.
const orphanLimit = 500 * time.Millisecond

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

func (s *shell) startPrimary(ctx context.Context, t agent.Task) (agent.Result, error) {
	if err := s.prepareForWrites(ctx, t); err != nil {
		return agent.Result{}, err
	}
	if err := s.n.pg.Start(ctx, pgctl.StartSpec{Settings: taskSettings(t), GateClosed: true}); err != nil {
		return agent.Result{}, err
	}
	return s.prepareForStandbys(ctx, t, agent.Result{})
}

// prepareForStandbys makes the role and the slots with which standbys attach, and reads R of PROTOCOL 5.7.c.
func (s *shell) prepareForStandbys(ctx context.Context, t agent.Task, r agent.Result) (agent.Result, error) {
	if r.Flush == 0 {
		st, err := s.n.pg.Observe(ctx)
		if err != nil {
			return r, err
		}
		r.Flush = st.Flush
	}
	if _, err := s.n.pg.EnsureRole(ctx); err != nil {
		return r, err
	}
	_, err := s.n.pg.EnsureSlots(ctx, t.Members)
	return r, err
}

func (s *shell) promote(ctx context.Context, t agent.Task) (agent.Result, error) {
	pg := s.n.pg
	steps := newStepTimer()
	if err := s.fitToLineage(ctx, t); err != nil {
		return agent.Result{}, err
	}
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

// initDataDir makes the data of a new cluster: from a backup, if PGQUORUM_RESTORE asks for one, and otherwise by the image's own
// initialisation.
func (s *shell) initDataDir(ctx context.Context, progress func(string)) error {
	cfg := &s.n.opt.Config
	if cfg.Restore == "" {
		return s.n.pg.Init(ctx)
	}
	return archive.Explain(s.n.pg.Restore(ctx, archive.Fill(cfg, s.n.log, progress)))
}

// stepTimer measures how long the parts of a task take.
type stepTimer struct {
	last time.Duration
	list []cluster.NamedDuration
}

func newStepTimer() *stepTimer { return &stepTimer{last: Now()} }

func (p *stepTimer) done(name string) {
	now := Now()
	p.list = append(p.list, cluster.NamedDuration{Name: name, MS: (now - p.last).Milliseconds()})
	p.last = now
}

func (p *stepTimer) attrs() []any {
	var out []any
	for _, d := range p.list {
		out = append(out, d.Name+"_ms", d.MS)
	}
	return out
}

func (s *shell) admit(ctx context.Context) error {
	pg := s.n.pg
	steps := newStepTimer()
	if err := pg.CheckSettings(ctx); err != nil {
		return err
	}
	steps.done("check_settings")
	gone, cancel := context.WithTimeout(ctx, sessionExitWait)
	defer cancel()
	if err := pg.GateGone(gone); err != nil && gone.Err() == nil {
		return err
	}
	steps.done("sessions_gone")
	err := pg.OpenGate(ctx)
	s.comparePasswordDue.Store(err == nil)
	steps.done("open_gate")
	s.n.log.Debug("admission", steps.attrs()...)
	return err
}

func (s *shell) applySyncSettings(ctx context.Context, t agent.Task) (agent.Result, error) {
	if err := s.n.pg.Apply(ctx, taskSettings(t)); err != nil {
		return agent.Result{}, err
	}
	b, err := s.n.pg.Settle(ctx, pgctl.SettleSpec{FromZero: t.FromZero, FromAsync: t.FromAsync, NoBarrier: t.Settings.K == 0 || t.Settings.Async})
	return agent.Result{Barrier: b}, err
}

func (s *shell) rejoin(ctx context.Context, t agent.Task, progress func(string)) (agent.Result, error) {
	if err := s.n.files.saveFloor(t.Floor); err != nil {
		return agent.Result{}, err
	}
	src := pgctl.Source{
		Host: t.Host, Addr: t.Host, Port: t.Port, Keep: t.Keep, GivenUp: t.GivenUp,
		Fork: discarded.Fork{LSN: t.Fork, Epoch: t.WentOn, Acked: t.Lossy},
	}
	defer s.countDiscarded(time.Now())
	if t.Kind == agent.TaskRewind {
		err := s.n.pg.Rewind(ctx, src, pgctl.Expect{SystemID: t.System, Timeline: t.Timeline})
		if errors.Is(err, pgctl.ErrSourceAway) {
			err = fmt.Errorf("%w: %w", agent.ErrSourceAway, err)
		}
		if err != nil {
			return agent.Result{}, err
		}
		return s.inspect(ctx)
	}
	err := s.n.pg.Clone(ctx, src, t.System, func(done, total int64) {
		progress(fmt.Sprintf("%d of %d MB", done>>20, total>>20))
	})
	if errors.Is(err, pgctl.ErrOldDataKept) {
		err = fmt.Errorf("%w; %w", err, agent.ErrOldDataKept)
	} else if errors.Is(err, pgctl.ErrNoSpace) {
		err = fmt.Errorf("%w; %w", err, agent.ErrNoRoom)
	}
	if err != nil {
		return agent.Result{}, err
	}
	return s.inspect(ctx)
}

func (s *shell) stopForSwitchover(ctx context.Context, t agent.Task) (agent.Result, error) {
	stopped, err := s.n.pg.Stop(ctx, pgctl.StopSpec{KeepSlots: t.Slots, Timeout: 2 * time.Second})
	if err != nil {
		return agent.Result{}, err
	}
	if !stopped.Clean {
		return s.inspect(ctx)
	}
	r := agent.Result{Known: true, Position: cluster.Position{Timeline: stopped.Timeline, LSN: stopped.ShutdownEnd}, DiskTL: stopped.Timeline}
	r.HighestTL, err = s.n.pg.HighestTimeline()
	return r, err
}

func (s *shell) checkAttach(ctx context.Context, t agent.Task) (agent.Result, error) {
	if t.Parent != 0 {
		if err := s.n.pg.AddStubs(t.Parent, t.Timeline); err != nil {
			return agent.Result{}, err
		}
		if half, err := s.n.pg.HalfRecord(cluster.HistoryEntry{Timeline: t.Parent, Switch: t.Fork}); half || err != nil {
			return agent.Result{HalfRecord: half}, err
		}
	}
	if err := s.n.pg.AdmitMembers(); err != nil {
		return agent.Result{}, err
	}
	oldest, err := s.n.pg.OldestWAL()
	if err != nil {
		return agent.Result{}, err
	}
	flush, err := s.n.pg.EndSender(ctx, t.Slot)
	return agent.Result{Flush: flush, Oldest: oldest}, err
}

// watchFlush tells the machine how much WAL of a timeline this standby has on disk, each time that grows (PROTOCOL 5.7.c).
func (s *shell) watchFlush(ctx context.Context, t agent.Task) error {
	if t.Unopened {
		p, err := s.n.pg.FlushedInFiles()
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
		rec, err := s.n.pg.Received(ctx)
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
