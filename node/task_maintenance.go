// SPDX-License-Identifier: Apache-2.0

package node

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/pgctl"
	"github.com/pgquorum/pgquorum/pgctl/upgrade/indexcheck"
)

// Superusers can drop slots, alter roles and override settings on which replication and failover depend. So the node's
// agent regularly orders the tasks in this file, which restore what they can, and report the rest in an agent.Result.
//
// The ballast is a file that only takes up space. Deleting it lets a node with a nearly full disk create the first WAL
// segment of a timeline.

// maintain is the periodic check of slots, settings, pg_hba.conf and whatever blocks clients or replication.
func (s *localServer) maintain(ctx context.Context, t agent.Task) (agent.Result, error) {
	// Barred is why other nodes could not follow this one. The first reason found is reported.
	r := agent.Result{Barred: s.pg.BlockingSetting()}
	var err, checkErr, raiseErr error
	r.Problems, checkErr = s.pg.Problems(ctx, t.Primary) // first: they may make the next steps fail
	if t.Primary && s.n.inPlace == nil {
		r.Raised, raiseErr = s.maintainSyncCommit(ctx, t.Settings.Async)
	}
	if r.Kept, err = s.pg.EnsureSlots(ctx, t.Members); err == nil { // Kept is the WAL retained for absent members
		err = s.maintainSettings(ctx, t)
	}
	if err == nil {
		var why string
		var admitsNobody bool
		why, admitsNobody, err = s.pg.CheckLogins(ctx)
		r.Barred = cmp.Or(r.Barred, why)
		if admitsNobody {
			r.NoLogin = why
		}
	}
	if err == nil && r.Barred == "" {
		r.Barred, err = s.pg.ReplicationBlocker(ctx, t.Members)
	}
	if err == nil {
		err = s.maintainLogicalSlots(ctx, t, &r)
	}
	if err == nil {
		err = s.pg.DropLeftSlots(ctx, t.FedElsewhere)
	}
	if err == nil {
		err = s.pages.poll(ctx) // passes the count of checksum failures to the scrubber
	}
	return r, cmp.Or(err, checkErr, raiseErr)
}

// maintainSyncCommit fits the values of synchronous_commit that subscriptions, roles and databases have to the durability
// mode (PROTOCOL 3.7.c, 3.7.d).
func (s *localServer) maintainSyncCommit(ctx context.Context, async bool) (raised bool, err error) {
	if async {
		return false, s.commitDefaults.Restore(ctx)
	}
	subscriptions, err := s.subscriptions.RaiseSyncCommit(ctx)
	if errors.Is(err, pgctl.ErrSubscriptionBusy) { // the next round tries again
		err = nil
	}
	defaults, defaultsErr := s.commitDefaults.Raise(ctx)
	return subscriptions || defaults, cmp.Or(err, defaultsErr)
}

// maintainLogicalSlots maintains users' logical replication slots (PROTOCOL 12.7).
func (s *localServer) maintainLogicalSlots(ctx context.Context, t agent.Task, r *agent.Result) error {
	l, err := s.pg.MaintainLogicalSlots(ctx, pgctl.LogicalSlotSpec{Primary: t.Primary, Slots: t.Slots, Names: t.Settings.Names, Awaited: t.Settings.Awaited})
	// On the primary, Keep are the slots that are to survive a failover, and End the others. On a standby, Unready are
	// those that would not survive its promotion. Dormant means that wal_level allows slots, but there is none.
	r.Slots, r.Ending, r.Unready, r.Advice, r.Decoding = l.Keep, l.End, l.Unready, l.Advice, l.Decoding
	r.Dormant = l.Dormant
	r.Problems = append(r.Problems, l.Problems...)
	return err
}

// maintainSettings restores the rules, settings and roles that pgquorum manages.
func (s *localServer) maintainSettings(ctx context.Context, t agent.Task) error {
	pg := s.pg
	if s.n.follower != nil && s.n.inPlace == nil { // in a standby cluster, our sessions may have logged in as a superuser of the source
		if err := pg.ReturnBorrowedRole(ctx); err != nil {
			return err
		}
	}
	if changed, err := pg.RefreshHBA(); err != nil {
		return err
	} else if changed {
		s.n.log.Debug("reloading pg_hba.conf and pg_ident.conf: your files or a member's address changed")
	}
	if err := s.restoreWALInitZero(ctx, t); err != nil {
		return err
	}
	// On standbys too: with fsync=off they would acknowledge what is not on their disks.
	if err := s.undoOverrides(ctx); err != nil {
		return err
	}
	if !t.Primary {
		return nil
	}
	if changed, err := pg.EnsureRoles(ctx); err != nil { // a session may lock the role: carry on
		s.n.log.Warn("a managed role cannot be restored", "err", err)
	} else if changed {
		s.n.log.Warn("a managed role was changed and has been restored")
	}
	return s.comparePassword(ctx)
}

// undoOverrides resets the managed settings that ALTER SYSTEM has changed.
func (s *localServer) undoOverrides(ctx context.Context) error {
	over, err := s.pg.UndoOverrides(ctx)
	if err != nil || len(over) == 0 {
		return err
	}
	var names []string
	for _, o := range over {
		names = append(names, o.Name)
	}
	s.n.log.Warn("managed settings were changed and have been restored", "count", len(over), "name", strings.Join(names, ", "))
	s.n.counters.OverrideRepairs(len(over))
	return nil
}

// restoreWALInitZero turns wal_init_zero back on. A change of upstream or a promotion turns it off for speed, until the
// timeline's first segment exists. On a nearly full disk it comes back at once, because Postgres would crash if it
// could not allocate a segment's blocks later (PROTOCOL 12.2.b).
func (s *localServer) restoreWALInitZero(ctx context.Context, t agent.Task) error {
	pg := s.pg
	switch {
	case t.Settings.FastWAL: // the agent still wants it off
		return nil
	case !t.Primary && !t.Tight: // a standby with enough disk space waits for WAL of the timeline
		if rec, err := pg.ReceiverStatus(ctx); err != nil || rec.Timeline != t.Timeline || rec.Flushed == 0 {
			return err
		}
	}
	return pg.SkipWALInitZero(false)
}

// comparePassword warns once after each admission if POSTGRES_PASSWORD is not the superuser's password. Only initdb
// uses the variable.
func (s *localServer) comparePassword(ctx context.Context) error {
	if !s.comparePasswordDue.Swap(false) || s.n.inPlace != nil {
		return nil
	}
	why, err := s.pg.SuperuserMismatch(ctx)
	if why != "" {
		s.n.log.Warn("the database was created with another user or password", "reason", why)
	}
	return err
}

// checkVersions checks collation and extension versions, and the indexes that depend on them.
func (s *localServer) checkVersions(ctx context.Context, t agent.Task, progress func(string)) (agent.Result, error) {
	// Checks: a standby has to check its indexes. Rebuild: an operator has run `pgquorum reindex`. Upgraded: this is
	// the first primary since an upgrade.
	job := indexcheck.Job{Needed: t.Checks, Rebuild: t.Rebuild, Upgraded: t.Upgraded, Withdrawn: t.Withdrawn}
	if t.Primary {
		job.Epoch = t.Epoch
	}
	found, indexes, err := s.pg.CompareVersions(ctx, job, progress)
	var inherited []string
	if s.n.inPlace != nil { // these matter only to standbys
		found.Lowered, found.NotCopied = nil, nil
	} else if t.Primary && err == nil {
		inherited, err = s.n.adoption.findings(ctx, found.Unlogged) // advice about data taken over from a single server
	}
	return agent.Result{
		Differs: append(found.Differs, indexes.Differs...), Lacks: found.Lacks, Texts: indexes.Texts, Rebuild: indexes.Rebuild,
		Stale: indexes.Stale, Withdrawn: indexes.Withdrawn, Obstacle: indexes.Obstacle,
		Advice: slices.Concat(found.Lowered.Advice(), indexes.Advice, inherited, found.Updates), Weak: len(found.Lowered), NotCopied: found.NotCopied,
	}, err
}

func (s *localServer) checkpoint(ctx context.Context) error { return s.pg.Checkpoint(ctx) }

func (s *localServer) makeBallast(ctx context.Context) error {
	if err := s.pg.MakeBallast(ctx); err != nil {
		return err
	}
	s.n.log.Debug("ballast created: a promotion on a full disk deletes it")
	return nil
}

// releaseBallast deletes the ballast on a nearly full disk, before Postgres becomes read-write or follows a new
// timeline (PROTOCOL 12.5). A failure does not stop the task.
func (s *localServer) releaseBallast(t agent.Task) {
	if !t.LetGo { // the agent decides by the free space
		return
	}
	if err := s.pg.DropBallast(); err != nil {
		s.n.log.Warn("ballast not deleted", "err", err)
		return
	}
	s.n.log.Warn("low disk space: ballast deleted")
}
