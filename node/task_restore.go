// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/backup/past"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/poll"
	"github.com/pgquorum/pgquorum/node/archive"
)

// `pgquorum restore` takes a running cluster back to an earlier time. One node recovers the backup into a second data
// directory while the cluster serves, and an election then switches to that. This file has the first half, which a
// child process carries out. Until the operator has accepted the loss of the later commits, it only plans.

// restoreBeside restores a backup beside this node's data, or only says what that would lose (PROTOCOL 25.2).
func (s *localServer) restoreBeside(ctx context.Context, t agent.Task, show func(string)) (r agent.Result, err error) {
	cfg, pg, v := s.n.secrets.Current().Config, &s.n.opt.Postgres, apiNode{s.n}.View()
	if cfg.Backup == "" {
		return r, fmt.Errorf("PGQUORUM_BACKUP is not set on %s, so there are no backups to restore", pg.Node)
	}
	image, _ := s.pg.Majors()
	o := past.Order{
		Address: cfg.Backup, Credentials: archive.Credentials(cfg), Cluster: v.State.ClusterID, Target: t.Request.RestoreTo, PlanOnly: !t.Request.MayLose,
		Programs: past.Programs{BinDir: pg.BinDir, Major: image, StateDir: pg.StateDir},
		DataDir:  pg.DataDir, Timeline: t.Timeline, RoleSQL: s.restoreSite.RoleSQL(), Free: map[cluster.NodeName]int64{},
	}
	for _, m := range v.State.Members { // the other data nodes need room to clone the result
		if st, _ := v.StatusOf(m.Inc); st != nil && st.DiskFree != 0 && !m.Witness && m.Inc != v.Self {
			o.Free[m.Name] = int64(st.DiskFree)
		}
	}
	kept := o.Target // without a target, Fill deletes the directory afterwards
	if o.PlanOnly {
		kept = ""
	}
	r.Beside, err = s.restoreSite.Fill(kept, func(dir string) (err error) {
		o.Dir = dir
		r.Note, err = o.Run(ctx, s.n.opt.Children, append(slices.Clone(s.restoreSite.Env()), "PGQUORUM_STATE_DIR="+pg.StateDir), show)
		return err
	})
	if err != nil {
		return r, fmt.Errorf("%s: %w", pg.Node, err)
	}
	return r, nil
}

// sweepScratch deletes what a killed pgquorum dump has left on the volume.
func (n *node) sweepScratch(ctx context.Context) {
	for ctx.Err() == nil {
		if err := past.Sweep(n.opt.Postgres.StateDir); err != nil {
			n.log.Warn("could not delete the data of an interrupted dump", "err", err)
		}
		poll.Sleep(ctx, time.Minute)
	}
}
