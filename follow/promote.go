// SPDX-License-Identifier: Apache-2.0

package follow

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/poll"
	"github.com/pgquorum/pgquorum/pgctl"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// A promotion turns a standby cluster, whose nodes each follow a source at another site, into a cluster that takes
// writes. It cannot be taken back:
//
//  1. The node that gets the command checks that the source has stopped and that all its WAL is here, unless the
//     operator accepts the loss. It stores the promotion before its peers hear of it, and they store it too.
//  2. Each node stops Postgres, moves WAL that was held back for a delay into pg_wal, and stores where its WAL ends.
//  3. Each node tells its peers that position in its offer, the message from which nodes form a cluster. The one with
//     the most WAL becomes the founder, whose data the cluster begins with.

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
	case !f.Begun() || s.State == cluster.FollowCloning || s.State == cluster.FollowRewinding:
		return "", errors.New("this node has no copy of the source yet: see pgquorum status")
	}
	// Every node must run, and the nodes must be able to form a cluster.
	if err := checkPeers(offers); err != nil {
		return "", err
	}
	from := f.source
	// Only one goroutine may use f.source, which takeTurn ensures. Servers get separate connections instead.
	if all, ok := from.(*servers); ok { // clients wait by now, so this must not queue behind a step that asks a dead server
		from = newServers(f.opt, all.url)
		defer from.close()
	} else {
		release, err := f.takeTurn(ctx)
		if err != nil {
			return "", err
		}
		defer release()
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
	// A change that is being written is no difference.
	f.config.cluster.sync(ctx)
	if all := f.config.differences(); len(all) > 0 && !f.Demoted() { // a demoted node has its own configuration
		notes += "\nThis differs from the source:\n" + strings.Join(all, "\n")
	}
	if s, _ := f.Status(); f.recorded().Slot != "" && s.State != cluster.FollowStreaming {
		notes += "\nIf the source is started again, the nodes drop their slots " + cluster.FollowSlotPrefix + "* there, as long as PGQUORUM_FOLLOW is set."
	}
	return notes, f.RecordPromotion()
}

// checkSource gathers the facts for promotion.check. From a bucket it first downloads all remaining WAL.
func (f *Follower) checkSource(ctx context.Context, from source, mayLose bool) (loss string, err error) {
	// r is the node's durable record, and held the WAL that waits for a delay, or nil. Outrun is set if the source has
	// gone on where this copy cannot follow.
	r, held := f.recorded(), f.spool.Load()
	p := promotion{source: from.ask(ctx, true), system: r.System, mayLose: mayLose, outrun: r.Outrun, demoted: r.Demoted != nil}
	end := f.opt.Postgres.Position(ctx)
	if backups, isBucket := from.(*archive); isBucket && end.Known && p.source[0].err == nil {
		p.isBucket, p.source[0].err = true, backups.download(ctx, end.Position.LSN, math.MaxUint64, held)
		end = f.opt.Postgres.Position(ctx)
	}
	if !end.Known {
		return "", fmt.Errorf("this node's copy is not usable yet (%s): try another node", end.Why)
	}
	if p.shutdown, err = wal.EndsWithShutdown(f.opt.DataDir, end.Position); err != nil {
		return "", err
	}
	p.end = end.Position
	if held != nil {
		if last, shutdown, err := held.lastRecord(); err != nil {
			return "", err
		} else if last.LSN > p.end.LSN {
			p.end, p.shutdown = last, shutdown
		}
	}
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
		if err := f.opt.Postgres.ForgetSource(); err != nil { // a node that was killed after the promotion never gets to Stop
			return nil, err
		}
		end, err := f.finishCopy(ctx)
		if err != nil {
			return nil, err
		}
		if err := f.update(func(r *record) { r.End = &end }); err != nil {
			return nil, err
		}
	}
	return &cluster.FollowStatus{Promoted: true, End: *f.recorded().End}, nil
}

// finishCopy puts all WAL and configuration into the data directory, and returns its end, or zero if it is unusable.
func (f *Follower) finishCopy(ctx context.Context) (end cluster.Position, err error) {
	disk, err := f.inspect(ctx)
	if err != nil {
		return end, err
	}
	usable := disk.Kind == pgctl.Present && disk.Control.SystemID == f.recorded().System
	if usable {
		err = cmp.Or(f.config.prepare(false), f.releaseWAL(disk.Control, 0))
		f.importLast(ctx)
	}
	f.config.cluster.setBase(nil)
	if err = cmp.Or(err, f.config.copy().LeaveCluster(ctx)); err != nil || !usable {
		return end, err
	}
	switch at := f.opt.Postgres.Position(ctx); {
	case at.Known:
		return at.Position, nil
	// With Claim, the data has not become consistent since a clone or rewind, and counts as unusable.
	case !at.Claim && disk.Control.MinRecoveryPoint != 0: // it may have commits that no other node has
		return end, fmt.Errorf("read the end of this node's WAL: %s; to go on without it, move its volume aside", at.Why)
	}
	return end, nil
}

// importLast takes the last changes of backups or of a demoted cluster, because any node may become the founder. Clients
// wait by now, so it asks no server that was silent.
func (f *Follower) importLast(ctx context.Context) {
	r := f.recorded()
	if !r.Promoted || r.Demoted != nil {
		return
	}
	from := f.source
	if all, isServer := from.(*servers); isServer {
		from = &servers{opt: all.opt, url: all.url, hosts: slices.DeleteFunc(slices.Clone(all.hosts), func(h server) bool { return h.silent })}
		defer from.close()
	}
	if i, err := choose(from.ask(ctx, false), r.System, -1); err == nil && i >= 0 {
		f.config.refresh(ctx, from, i, true)
		if f.config.failure != nil {
			f.opt.Log.Warn("standby cluster", "trouble", f.config.failure.Error())
		}
	}
}

// DropSlot drops this node's slot on the former source, as soon as that answers (PROTOCOL 23.6).
func (f *Follower) DropSlot(ctx context.Context) {
	all, isServer := f.source.(*servers)
	for isServer && f.recorded().Slot != "" {
		if all.dropSlot(ctx) == nil && f.update(func(r *record) { r.Slot = "" }) == nil {
			f.opt.Log.Info("dropped the replication slot on the former source", "slot", f.opt.Slot)
		}
		if !poll.Sleep(ctx, dropSlotInterval) {
			return
		}
	}
}
