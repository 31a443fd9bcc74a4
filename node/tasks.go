// SPDX-License-Identifier: Apache-2.0

package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl"
)

// The agent, the state machine that decides what a node does, never touches Postgres or the disk. It orders a task, and
// gets the result back as an event. This file leads from each kind of task, which package agent documents, to its code.

// Work runs one of the agent's tasks and records it in the metrics. The shell is what carries out the agent's actions.
func (s *shell) Work(ctx context.Context, t agent.Task, progress func(string)) (agent.Result, error) {
	server := s.n.server
	if server == nil {
		return agent.Result{}, errWitness
	}
	begun := Now()
	server.unlogged.dropIfObsolete(t)
	r, err := server.dispatchTask(ctx, t, progress)
	result := "ok"
	switch {
	case err != nil && errors.Is(ctx.Err(), context.Canceled):
		result = "cancelled"
	case err != nil:
		result = "error"
	}
	s.n.counters.Task(string(t.Kind), result, Now()-begun)
	if result == "error" {
		s.n.inPlace.taskFailed(t.Kind, err)
	}
	// Every result tells the agent on which port others reach Postgres, and whether its lock table was full.
	r.Port, r.NoLocks = cmp.Or(s.n.opt.Config.AdvertisePort, server.pg.Port()), pgctl.IsOutOfMemory(err)
	return r, err
}

// dispatchTask calls the code for a task, which is in one of the task_*.go files.
func (s *localServer) dispatchTask(ctx context.Context, t agent.Task, progress func(string)) (agent.Result, error) {
	switch t.Kind {
	case agent.TaskKill:
		return agent.Result{}, s.kill(ctx, t)
	case agent.TaskStop:
		s.giveUpSlots(ctx, t)
		return s.stop(ctx, t)
	case agent.TaskFence: // stops acknowledging the old primary's WAL, before an election
		return s.fence(ctx)
	case agent.TaskInspect:
		return s.inspect(ctx)
	case agent.TaskInit:
		if err := s.initDataDir(ctx, progress); err != nil {
			return agent.Result{}, err
		}
		return s.inspect(ctx)
	case agent.TaskPrepare:
		return s.prepareFounder(ctx)
	case agent.TaskStartStandby:
		err := s.startStandby(ctx, t)
		return agent.Result{Ended: exitCause(err)}, err
	case agent.TaskStartPrimary:
		return s.startPrimary(ctx, t)
	case agent.TaskPromote:
		return s.promote(ctx, t)
	case agent.TaskAdmit: // lets clients in at a primary
		if err := s.pg.GuardLostSlots(ctx, t.Slots); err != nil {
			return agent.Result{}, err
		}
		return s.admitWithoutStaleIndexes(ctx)
	case agent.TaskSettle: // changes the synchronous standbys
		return s.applySyncSettings(ctx, t, progress)
	case agent.TaskSetUpstream:
		return agent.Result{}, s.setUpstream(ctx, t)
	case agent.TaskClone, agent.TaskRewind:
		return s.rejoin(ctx, t, progress)
	case agent.TaskSwitchover:
		s.giveUpSlots(ctx, t)
		return s.stopForSwitchover(ctx, t)
	case agent.TaskDryRunUpgrade, agent.TaskInitUpgradeTarget, agent.TaskUpgrade, agent.TaskInstall, agent.TaskCheckAlternate, agent.TaskDropAlternate, agent.TaskAnalyze:
		return s.upgrade(ctx, t, progress)
	case agent.TaskRestore:
		return s.restoreBeside(ctx, t, progress)
	case agent.TaskCheckpoint: // before a switchover
		trial := s.unlogged.try(ctx, t, progress)
		s.prewarmTarget(ctx, t, progress)
		return agent.Result{CopyTrial: trial}, s.checkpointForSwitchover(ctx, progress)
	case agent.TaskCopyUnlogged:
		return agent.Result{}, s.unlogged.send(ctx, t.Receivers)
	case agent.TaskCheckAttach: // a peer wants to stream from this node
		return s.checkAttach(ctx, t)
	case agent.TaskWatchFlush:
		return agent.Result{}, s.watchFlush(ctx, t)
	case agent.TaskMaintenance:
		return s.maintain(ctx, t)
	case agent.TaskProbeCommits:
		return s.probeCommits(ctx, t)
	case agent.TaskSetReadOnly:
		return agent.Result{}, s.setReadOnly(ctx, t)
	case agent.TaskFirstCheckpoint, agent.TaskReclaimWAL:
		return agent.Result{}, s.checkpoint(ctx)
	case agent.TaskResume:
		return agent.Result{}, s.resumeReplay(ctx)
	case agent.TaskConfirmClone:
		return agent.Result{}, s.confirmClone()
	case agent.TaskCloseGate: // the gate is a pg_hba.conf that rejects all roles but pgquorum's
		return agent.Result{}, s.closeGate(ctx, t)
	case agent.TaskOpenGate:
		return agent.Result{}, s.openStandbyGate(ctx)
	case agent.TaskMakeBallast: // a file that reserves disk space for a promotion
		return agent.Result{}, s.makeBallast(ctx)
	case agent.TaskCheckImage:
		return s.checkVersions(ctx, t, progress)
	case agent.TaskMarkWAL: // stores how far the WAL reaches, to notice a reset or an older copy later
		return agent.Result{}, s.n.files.mark.save(t.System, t.Mark)
	case agent.TaskMeasure:
		return s.measure(ctx, t.Measure), nil
	case agent.TaskKeys: // a step in the rotation of passwords and certificates
		return s.refreshKeys(ctx, t)
	case agent.TaskXactStatus:
		return s.xactStatus(ctx, t)
	}
	return agent.Result{}, fmt.Errorf("unknown task %q", t.Kind)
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
