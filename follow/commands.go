// SPDX-License-Identifier: Apache-2.0

package follow

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl"
)

// A node of a standby cluster keeps a copy of its source in a loop of steps. This file has the operator's commands that
// interfere with that: restart, and reinit, which replaces the copy with a fresh clone. A command takes the turn, a
// lock that each step holds too, and leaves the long work to the next steps.

// reinit is an operator's request for a new clone.
type reinit struct {
	from    source
	system  cluster.SystemID
	fork    cluster.LSN // from where on the old copy has other WAL, which is saved; zero: unknown or nowhere
	failure error
	retryAt time.Time
}

func (f *Follower) takeTurn(ctx context.Context) (release func(), err error) {
	select {
	case f.turn <- struct{}{}:
		return func() { <-f.turn }, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// command runs between two steps.
func (f *Follower) command(ctx context.Context, run func() error) error {
	if s, _ := f.Status(); s.State == cluster.FollowCloning || s.State == cluster.FollowRewinding {
		return fmt.Errorf("it is %s", s.State)
	}
	release, err := f.takeTurn(ctx)
	if err != nil {
		return err
	}
	defer release()
	if !f.Begun() || f.recorded().Promoted {
		return errors.New("it follows no source now: see pgquorum status")
	}
	return run()
}

// Restart stops Postgres, which the next step starts. Until it serves reads again, the status does not say so.
func (f *Follower) Restart(ctx context.Context) error {
	return f.command(ctx, func() error {
		s, _ := f.Status()
		f.publish(cluster.FollowStatus{State: cluster.FollowStarting, Source: s.Source})
		f.retryAt = time.Time{}
		return f.stopPostgres(context.WithoutCancel(ctx))
	})
}

// Reinit has the source cloned again, wherever it has gone on. The old data stays until the clone streams.
func (f *Follower) Reinit(ctx context.Context, mayLose bool) error {
	return f.command(ctx, func() error {
		from, r := f.source, f.recorded()
		answers := from.ask(ctx, true)
		// A source may be backups in a bucket. line is the folder that is followed there, and successor the one in
		// which they have gone on, as after a restore.
		if old, isBucket := from.(*archive); isBucket && old.successor != "" {
			if strings.HasPrefix(f.opt.Address, old.line+"@") {
				return fmt.Errorf("PGQUORUM_FOLLOW names the folder %s, and the backups have gone on in %s: remove the name", old.line, old.successor)
			}
			from = &archive{opt: f.opt, bucket: old.bucket, line: old.successor}
			answers = from.ask(ctx, true)
		}
		i, err := choose(answers, 0, f.chosen)
		if err != nil {
			return err
		}
		a, next := answers[i], &reinit{from: from, system: answers[i].System}
		// The old copy may be the only one with some commits if the source has another history, or has less of this
		// one.
		unique := from != f.source || a.System != r.System
		if disk, err := f.opt.Postgres.Disk(ctx); err == nil && disk.Kind == pgctl.Present && !unique {
			// own is where the copy's WAL ends. fit fails if the source has less WAL, or has abandoned too much of the
			// copy's.
			own := f.withAbandoned(ctx, f.walEnd(ctx, disk.Control), answers)
			_, err = f.fit(own, a)
			next.fork, unique = own.fork(a), err != nil
		}
		if unique && !mayLose {
			return fmt.Errorf("its data may have commits that %s lacks: copy out what you need, and add --may-lose-commits", a.name)
		}
		if err := from.check(ctx, i); err != nil {
			return err
		}
		f.reinit = next
		f.publish(cluster.FollowStatus{State: cluster.FollowCloning, Source: a.name})
		return nil
	})
}

// stepReinit returns why the requested clone is not made yet. Between attempts, the old data serves.
func (f *Follower) stepReinit(ctx context.Context, s *cluster.FollowStatus) error {
	r := f.reinit
	if r == nil {
		return nil
	}
	if time.Now().After(r.retryAt) {
		if err := f.clone(ctx, s, r.from, r.system, r.fork); err != nil {
			r.failure, r.retryAt = fmt.Errorf("the new clone has failed, and is tried again: %w", err), time.Now().Add(maxBackoff)
			return r.failure
		}
		if backups, isBucket := f.source.(*archive); isBucket {
			*backups = *r.from.(*archive)
		}
		f.reinit, f.retryAt, r.failure = nil, time.Time{}, nil
		f.mu.Lock()
		f.reinits++
		f.mu.Unlock()
	}
	return r.failure
}
