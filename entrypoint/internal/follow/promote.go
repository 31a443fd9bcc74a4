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
	"github.com/pgquorum/pgquorum/pgctl/wal"
)

const (
	// lastWALWait is how long a promotion waits for WAL that a stopping source is still sending.
	lastWALWait = 3 * time.Second
	lastWALPoll = 100 * time.Millisecond
	// dropSlotInterval is how often a promoted node tries to drop its slot on a source that is down.
	dropSlotInterval = 10 * time.Second
)

// Promote checks that the standby cluster may be promoted, and records that it is (PROTOCOL 23.5). offers are those of all
// nodes. It returns what the operator should know.
func (f *Follower) Promote(ctx context.Context, offers []cluster.Offer, mayLose bool) (notes string, err error) {
	switch s, _ := f.Status(); {
	case s.Promoted:
		return "", nil
	case !f.Begun() || s.State == cluster.FollowCloning:
		return "", errors.New("this node has no copy of the source yet: see pgquorum status")
	}
	if err := checkPeers(offers); err != nil {
		return "", err
	}
	from := f.source
	if all, ok := from.(*servers); ok { // clients wait by now, so this must not queue behind a step that asks a dead server
		from = newServers(f.opt, all.url)
		defer from.close()
	} else {
		select {
		case f.turn <- struct{}{}:
			defer func() { <-f.turn }()
		case <-ctx.Done():
			return "", ctx.Err()
		}
	}
	loss, err := f.checkSource(ctx, from, mayLose)
	for limit := time.Now().Add(lastWALWait); errors.Is(err, errIncomplete) && time.Now().Before(limit); loss, err = f.checkSource(ctx, from, mayLose) {
		time.Sleep(lastWALPoll)
	}
	if err != nil {
		return "", err
	}
	if loss != "" {
		notes = "\nGiven up: " + loss + ". The source must not take writes again."
		f.opt.Log.Warn("promoting without proof that all commits of the source are here", "lost", loss)
	}
	if all := f.config.differences(); len(all) > 0 {
		notes += "\nThis differs from the source:\n" + strings.Join(all, "\n")
	}
	if f.recorded().Slot != "" {
		notes += "\nIf the source is started again, the nodes drop their slots " + cluster.FollowSlotPrefix + "* there, as long as PGQUORUM_FOLLOW is set."
	}
	return notes, f.RecordPromotion()
}

func (f *Follower) checkSource(ctx context.Context, from source, mayLose bool) (loss string, err error) {
	p := promotion{source: from.ask(ctx, true), system: f.recorded().System, mayLose: mayLose, outrun: f.recorded().Outrun}
	end := f.opt.Postgres.Position(ctx)
	if backups, isBucket := from.(*archive); isBucket && end.Known && p.source[0].err == nil {
		p.isBucket, p.source[0].err = true, backups.copyAll(ctx, end.Position.LSN)
		end = f.opt.Postgres.Position(ctx)
	}
	if !end.Known {
		return "", fmt.Errorf("this node's copy is not usable yet (%s): try another node", end.Why)
	}
	if p.shutdown, err = wal.EndsWithShutdown(f.opt.DataDir, end.Position); err != nil {
		return "", err
	}
	p.end = end.Position
	p.lastCommit, _ = f.opt.Postgres.LastReplayedCommit(ctx) // it only adds to a message
	return p.check()
}

// RecordPromotion makes the promotion final on this node. It is also called when a peer reports one.
func (f *Follower) RecordPromotion() error {
	if f.recorded().Promoted {
		return nil
	}
	f.opt.Log.Info("promoting the standby cluster")
	return f.update(func(r *record) { r.Promoted = true })
}

// FinalOffer returns this node's part of its offer after the promotion. It never changes, because peers may have formed the
// cluster with it. Postgres is down.
func (f *Follower) FinalOffer(ctx context.Context) (*cluster.FollowStatus, error) {
	if f.recorded().End == nil {
		var end cluster.Position
		disk, err := f.opt.Postgres.Disk(ctx)
		if err != nil {
			return nil, err
		}
		if disk.Kind == pgctl.Present && disk.Control.SystemID == f.recorded().System {
			if err := f.config.afterClone(); err != nil {
				return nil, err
			}
			at := f.opt.Postgres.Position(ctx)
			if !at.Known && !at.Claim && disk.Control.MinRecoveryPoint != 0 { // it may have commits that no other node has
				return nil, fmt.Errorf("read the end of this node's WAL: %s; to go on without it, give this node an empty volume", at.Why)
			}
			if at.Known {
				end = at.Position
			}
		}
		if err := f.update(func(r *record) { r.End = &end }); err != nil {
			return nil, err
		}
	}
	return &cluster.FollowStatus{Promoted: true, End: *f.recorded().End}, nil
}

// DropSlot drops this node's slot on the former source, as soon as that answers (PROTOCOL 23.6).
func (f *Follower) DropSlot(ctx context.Context) {
	all, isServer := f.source.(*servers)
	for isServer && f.recorded().Slot != "" {
		if all.dropSlot(ctx) == nil && f.update(func(r *record) { r.Slot = "" }) == nil {
			f.opt.Log.Info("dropped the replication slot on the former source", "slot", f.opt.Slot)
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(dropSlotInterval):
		}
	}
}
