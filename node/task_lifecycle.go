// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"errors"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/walmark"
	"github.com/pgquorum/pgquorum/internal/procfs"
	"github.com/pgquorum/pgquorum/node/archive"
	"github.com/pgquorum/pgquorum/pgctl"
	"github.com/pgquorum/pgquorum/pgformat/pages"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// The tasks, ordered by the node's agent, that create a cluster's first data and that stop Postgres. Only the founder
// creates or brings data, and the other nodes clone it. A stop reports where the WAL ends, because elections go by
// that.
//
// The mark is a WAL position that the node stores outside the data directory. WAL that ends before it was reset, or
// replaced by an older copy (PROTOCOL 9.18).

// initDataDir creates the data of a new cluster: from a backup if PGQUORUM_RESTORE is set, otherwise by the image's
// initialisation.
func (s *localServer) initDataDir(ctx context.Context, progress func(string)) error {
	cfg := &s.n.opt.Config
	// The node was in a standby cluster, so it should have a copy of the server that this has followed.
	if s.n.hasFollowed() { // an empty database must not take the followed server's place
		return errors.New("the copy of the followed server is gone from this volume: move the volumes of all nodes aside, and follow it again")
	}
	if cfg.Restore == "" {
		return s.pg.Init(ctx)
	}
	if s.n.earlyRestore.isRunning() {
		return archive.ExplainRestoreError(s.n.earlyRestore.finish(ctx, progress))
	}
	steps := s.restoreSteps()
	return archive.ExplainRestoreError(steps.restore(ctx, steps.fetch(progress, steps.storeFile)))
}

// prepareFounder makes the founder's data fit for the cluster, and reports its position and timeline history. If the
// node was in a standby cluster, its data is still a standby's, so recovery is ended first.
func (s *localServer) prepareFounder(ctx context.Context) (agent.Result, error) {
	if s.n.hasFollowed() {
		if err := errors.Join(s.n.follower.CopyStore(s.n.restoredStoreFile()), s.pg.EndRecovery(ctx)); err != nil {
			return agent.Result{}, err
		}
	}
	if err := s.n.completeRestoreOrder(); err != nil { // deletes the file of PGQUORUM_RESTORE_ONCE
		return agent.Result{}, err
	}
	if err := s.n.files.mark.forget(); err != nil { // the volume may have been in an earlier cluster
		return agent.Result{}, err
	}
	if err := s.pg.Prepare(ctx); err != nil {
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

// stop shuts Postgres down outside a switchover, and reports the end of its WAL.
func (s *localServer) stop(ctx context.Context, t agent.Task) (agent.Result, error) {
	// Patience is for a smart shutdown, and Timeout for the fast one. Postgres is then killed, unless the shutdown has
	// advanced within Idle, and has taken less than Longest.
	spec := pgctl.StopSpec{Patience: t.Patience, Timeout: max(t.Shutdown, agent.ShutdownLimit), Idle: t.Idle, Longest: t.Longest}
	var err error
	if p := s.n.inPlace; p != nil {
		err = p.pg.ShutDown(context.WithoutCancel(ctx))
	} else {
		_, err = s.pg.Stop(ctx, spec)
	}
	if err != nil {
		return agent.Result{}, err
	}
	r, err := s.inspect(context.WithoutCancel(ctx))        // cancellation only cuts a smart shutdown short: Postgres has stopped
	if err != nil || !r.Known || r.Break != walmark.None { // an end that is unknown, or breaks the mark, must not replace it
		return r, err
	}
	// With the exact end as its mark, the node notices any copy from before this stop.
	if err := s.n.files.mark.save(r.System, r.Position); err != nil {
		s.n.log.Warn("the end of wal was not recorded", "err", err)
	}
	return r, nil
}

// checkpointPoll is how often a switchover looks whether its checkpoint advances.
const checkpointPoll = 500 * time.Millisecond

// checkpointForSwitchover leaves little for the shutdown checkpoint to write, during which clients wait
// (PROTOCOL 10.1.a). The second checkpoint writes what was dirtied during the first. It reports progress while the
// checkpointer works.
func (s *localServer) checkpointForSwitchover(ctx context.Context, progress func(string)) error {
	done := make(chan error, 1)
	go func() { done <- errors.Join(s.checkpoint(ctx), s.checkpoint(ctx)) }()
	tick := time.NewTicker(checkpointPoll)
	defer tick.Stop()
	var watch procfs.ShutdownWatch
	for {
		select {
		case err := <-done:
			return err
		case <-tick.C:
			if children, err := procfs.NewReader().Children(s.pg.Pid()); err == nil && watch.Advances(children) {
				progress("")
			}
		}
	}
}

// manySessions take longer to exit than the rest of a switchover takes.
const manySessions = 50

// stopForSwitchover shuts the primary down and returns its final WAL position (PROTOCOL 10.1).
func (s *localServer) stopForSwitchover(ctx context.Context, t agent.Task) (agent.Result, error) {
	// Slots are those of the standbys that must receive the shutdown record, such as the successor. Unawaited are other
	// standbys, which stream on but may not delay the clients. A major upgrade stops the primary in the same way, and
	// then gives the consumers of logical slots some time (Consumers) to fetch the last changes.
	spec := pgctl.StopSpec{KeepSlots: t.Slots, Unawaited: t.Unawaited, Timeout: max(t.Shutdown, 2*time.Second), Idle: t.Idle, Longest: t.Longest, Consumers: t.Consumers}
	// A shutdown waits for each session's exit, so with many sessions Postgres is suspended, and killed if all are idle
	// and the successor has all WAL (PROTOCOL 10.1.i). Without that proof it has to run again. The watchdog process
	// continues it, because it does so only while the primary's lease lasts.
	if dog := s.n.watchdog.Load(); dog != nil && t.KillIfIdle {
		spec.IdleSessions, spec.Continue = manySessions, dog.Continue
	}
	spec.HoldersLast = t.HoldersLast
	stopped, err := s.pg.Stop(ctx, spec)
	if err != nil {
		return agent.Result{}, err
	}
	if t.LastWAL { // no successor will archive it
		s.n.archiveLastWAL(ctx)
	}
	// The end is the shutdown record, or else what the stop has proved to be sent. Failing both, the WAL files are
	// read.
	end := stopped.Sent
	if stopped.Clean {
		end = cluster.Position{Timeline: stopped.Timeline, LSN: stopped.ShutdownEnd}
	} else if end.LSN == 0 {
		return s.inspect(ctx)
	}
	r := agent.Result{Known: true, Position: end, DiskTL: end.Timeline, Orderly: stopped.HoldersLast == t.HoldersLast}
	r.Unlogged = stopped.Clean && pages.MayHaveUnlogged(s.n.opt.Postgres.DataDir)
	r.HighestTL, err = s.pg.HighestTimeline()
	return r, err
}

// exitCause returns why Postgres exited, if the task failed for that reason.
func exitCause(err error) agent.Exited {
	if x, ok := errors.AsType[pgctl.Exit](err); ok {
		return exitEvent(x)
	}
	return agent.Exited{}
}

func exitEvent(x pgctl.Exit) agent.Exited {
	return agent.Exited{Why: x.Error(), Refused: x.ReplicasRefused(), OutOfMemory: x.OutOfMemory, Shutdown: x.Shutdown}
}

// reload handles SIGHUP: it regenerates our configuration files from the user's and reloads Postgres.
func (n *node) reload() {
	if err := n.pg.Reload(); err != nil {
		n.log.Warn("could not reload the configuration", "err", err)
		return
	}
	n.log.Info("configuration reloaded", "running", n.pg.Running())
}
