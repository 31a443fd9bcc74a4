// SPDX-License-Identifier: Apache-2.0

package node

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/entrypoint/watchdog"
	"github.com/pgquorum/pgquorum/pgctl"
)

// prepareForWrites does what has to be done before Postgres leaves recovery or starts read-write: it frees disk space if need be, notes on
// disk that a primary ran here, and waits for the watchdog. A promotion does this while it closes the gate, so it costs no time.
func (s *shell) prepareForWrites(ctx context.Context, t agent.Task) error {
	s.releaseBallast(t)
	return errors.Join(s.n.files.saveServed(), s.waitWatchdogArmed(ctx))
}

// setReadOnly has Postgres refuse new writes, or take them again, and ends the sessions that must not go on (PROTOCOL 3.6, 12.11).
func (s *shell) setReadOnly(ctx context.Context, t agent.Task) error {
	if err := s.n.pg.RefuseWrites(ctx, t.Refuse); err != nil || t.End == cluster.SessionsNone {
		return err
	}
	ended, err := s.n.pg.EndSessions(ctx, t.End, t.Since)
	if ended > 0 {
		s.n.log.Warn("sessions ended", "count", ended, "that_were", string(t.End))
	}
	return err
}

func (s *shell) resumeReplay(ctx context.Context) error {
	_, err := s.n.pg.ResumeReplay(ctx)
	return err
}

func (s *shell) xactStatus(ctx context.Context, t agent.Task) (agent.Result, error) {
	f, err := s.n.pg.Fate(ctx, t.Transaction)
	return agent.Result{Fate: f}, err
}

// watchdogArmTimeout is how long armed waits for a new watchdog.
const watchdogArmTimeout = time.Second

// waitWatchdogArmed waits until the watchdog has confirmed the deadline of this lease (PROTOCOL 4.5.c). After a crash of Postgres the watchdog
// is a new one too, which may not have heard of the lease yet.
func (s *shell) waitWatchdogArmed(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, watchdogArmTimeout)
	defer cancel()
	return pollUntil(ctx, func() error {
		d := s.n.watchdog.Load()
		if d == nil {
			return watchdog.ErrGone
		}
		return d.Armed(ctx)
	})
}

// pollUntil calls ask until it returns nil or ctx ends. It returns the last error.
func pollUntil(ctx context.Context, ask func() error) error {
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for {
		err := ask()
		if err == nil {
			return nil
		}
		select {
		case <-ctx.Done():
			return err
		case <-tick.C:
		}
	}
}

// comparePassword warns once after each admission if POSTGRES_PASSWORD is not the password of the superuser. The setting counts
// only when the database is made.
func (s *shell) comparePassword(ctx context.Context) error {
	if !s.comparePasswordDue.Swap(false) {
		return nil
	}
	why, err := s.n.pg.OtherPassword(ctx)
	if why != "" {
		s.n.log.Warn("the database was made with another user or password", "reason", why)
	}
	return err
}

func (s *shell) makeBallast(ctx context.Context) error {
	if err := s.n.pg.MakeBallast(ctx); err != nil {
		return err
	}
	s.n.log.Debug("ballast made: a promotion on a full disk deletes it")
	return nil
}

// releaseBallast deletes the ballast, if the disk is nearly full, before Postgres becomes read-write or follows a new timeline (PROTOCOL
// 12.5). If that fails, the task goes on all the same.
func (s *shell) releaseBallast(t agent.Task) {
	if !t.LetGo {
		return
	}
	if err := s.n.pg.DropBallast(); err != nil {
		s.n.log.Warn("ballast not deleted", "err", err)
		return
	}
	s.n.log.Warn("the disk is tight: ballast deleted")
}

// restoreWALInitZero has Postgres fill new WAL segments with zeros again. An order or a promotion switches that off, to be quick, and it is
// needed only until the first segment of the timeline is there. On a disk that is nearly full it comes back at once: Postgres would
// crash if it could not get the missing blocks of a segment later (PROTOCOL 12.2.b).
func (s *shell) restoreWALInitZero(ctx context.Context, t agent.Task) error {
	pg := s.n.pg
	switch {
	case t.Settings.FastWAL:
		return nil
	case !t.Primary && !t.Tight:
		if rec, err := pg.Received(ctx); err != nil || rec.Timeline != t.Timeline || rec.Flushed == 0 {
			return err
		}
	}
	return pg.QuickWAL(false)
}

func (s *shell) maintain(ctx context.Context, t agent.Task) (agent.Result, error) {
	r := agent.Result{Altered: s.n.pg.Altered(), Barred: s.n.pg.Barred()}
	var crowdErr error
	if t.Primary { // first: what keeps clients out may also make the next steps fail
		r.Full, r.Holder, crowdErr = s.n.pg.Crowd(ctx)
	}
	var err error
	if r.Kept, err = s.n.pg.EnsureSlots(ctx, t.Members); err == nil {
		err = s.maintainSettings(ctx, t)
	}
	if err == nil {
		var why string
		why, err = s.n.pg.CheckRules(ctx)
		r.Barred = cmp.Or(r.Barred, why)
		if strings.HasPrefix(why, pgctl.NoClientRule) {
			r.NoLogin = why
		}
	}
	if err == nil && r.Barred == "" {
		r.Barred, err = s.n.pg.Obstacle(ctx, t.Members)
	}
	if err == nil {
		r.Hoard, err = s.n.pg.Hoard(ctx)
	}
	if err == nil {
		err = s.maintainLogicalSlots(ctx, t, &r)
	}
	return r, cmp.Or(err, crowdErr)
}

// maintainLogicalSlots looks after the logical slots of users (PROTOCOL 12.7).
func (s *shell) maintainLogicalSlots(ctx context.Context, t agent.Task, r *agent.Result) error {
	l, err := s.n.pg.KeepLogical(ctx, pgctl.Consumers{Primary: t.Primary, Slots: t.Slots, Names: t.Settings.Names, Awaited: t.Settings.Awaited})
	r.Slots, r.Ending, r.Unready, r.Advice, r.Decoding = l.Keep, l.End, l.Unready, l.Advice, l.Decoding
	return err
}

func (s *shell) maintainSettings(ctx context.Context, t agent.Task) error {
	pg := s.n.pg
	if changed, err := pg.RefreshHBA(); err != nil {
		return err
	} else if changed {
		s.n.log.Debug("pg_hba.conf or pg_ident.conf is read again: yours has changed, or an address of a member")
	}
	if err := s.restoreWALInitZero(ctx, t); err != nil {
		return err
	}
	if over, err := pg.UndoOverrides(ctx); err != nil { // on standbys too: with fsync=off they would acknowledge what is not on their disks
		return err
	} else if len(over) > 0 {
		s.n.log.Warn("managed settings were changed and are put back", "count", len(over))
		s.n.counters.OverrideRepairs(len(over))
	}
	if !t.Primary {
		return nil
	}
	if changed, err := pg.EnsureRole(ctx); err != nil { // somebody may lock it: the rest goes on
		s.n.log.Warn("a role of the cluster cannot be put back", "err", err)
	} else if changed {
		s.n.log.Warn("a role of the cluster was changed and is put back")
	}
	return s.comparePassword(ctx)
}

func taskSettings(t agent.Task) pgctl.Settings {
	if t.Standby {
		return pgctl.Nobody()
	}
	off := false
	x := pgctl.Settings{SyncNames: t.Settings.Names, SyncK: t.Settings.K, SyncCommit: "on", Awaited: t.Settings.Awaited}
	if t.Settings.Async {
		x.SyncCommit = "local"
	}
	if t.Settings.FastWAL {
		x.WALInitZero = &off
	}
	return x
}
