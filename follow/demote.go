// SPDX-License-Identifier: Apache-2.0

package follow

import (
	"context"
	"errors"
	"fmt"
	"math"
	"path/filepath"
	"strings"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/pgctl"
	"github.com/pgquorum/pgquorum/pgctl/data/datadir"
	"github.com/pgquorum/pgquorum/pgctl/replication/pgremote"
)

// A demotion turns a cluster that takes writes into a standby cluster of another site, so that the two can swap roles.
// This file checks beforehand that the other site can be followed, and then turns a member's data into a standby's.
//
// Until a node has replayed WAL of the other site's primary, it counts as demoted: its WAL is its own, and may go
// beyond the fork, the LSN at which the other site's timeline has left this one. If it does, the node is rewound or
// cloned.

// demoted describes data that was a member's (PROTOCOL 23.13).
type demoted struct {
	Primary bool `json:"primary,omitempty"`  // this node was the last primary
	MayLose bool `json:"may_lose,omitempty"` // the operator has given up the commits that the other site lacks
}

// RecordDemotion makes a member's volume that of a standby cluster, for the next Open.
func RecordDemotion(stateDir, dataDir string, d cluster.Demotion, self cluster.Incarnation) error {
	if err := durable.Remove(filepath.Join(stateDir, importedFile), filepath.Join(stateDir, amendmentsFile), filepath.Join(dataDir, datadir.ConfigRecordFile)); err != nil {
		return err
	}
	return record{System: d.System, Demoted: &demoted{Primary: d.Primary == self, MayLose: d.MayLose}}.save(stateDir)
}

// CheckDemotion returns why a member with this state could not follow an address afterwards.
func CheckDemotion(ctx context.Context, address string, s *cluster.State, mayLose bool) error {
	if !pgremote.IsURL(address) {
		return errors.New("PGQUORUM_FOLLOW must list the other site's nodes, as postgresql://USER:PASSWORD@HOST,HOST: set it, and recreate one node at a time")
	}
	u, err := pgremote.Parse(address)
	if err != nil {
		return fmt.Errorf("PGQUORUM_FOLLOW %w", err)
	}
	other := newServers(Options{}, u)
	defer other.close()
	return mayDemote(other.ask(ctx, true), s.System, s.Epoch().Timeline, s.Lineage(), mayLose)
}

// mayDemote decides by what the other site answers (PROTOCOL 23.12). That must be a standby of this cluster or, if the
// loss is accepted, a primary that has forked from it.
func mayDemote(all []answer, system cluster.SystemID, t cluster.Timeline, history cluster.History, mayLose bool) error {
	i, err := choose(all, 0, -1)
	if err != nil {
		return fmt.Errorf("the other site cannot be followed: %s", strings.ReplaceAll(err.Error(), "\n", "; "))
	}
	a := all[i]
	switch fork := (walEnd{cluster.Position{Timeline: t, LSN: math.MaxUint64}, history}).fork(a); {
	case a.System != system:
		return fmt.Errorf("%s has another database, as after a restore or an upgrade: to follow it, move the volumes of this site's nodes aside", a.name)
	case fork == 0 && !a.Standby:
		return fmt.Errorf("%s takes writes on this cluster's own timeline: PGQUORUM_FOLLOW must list only the other site", a.name)
	case fork != 0 && a.Standby:
		return fmt.Errorf("%s is a standby that does not follow this cluster: see pgquorum status there", a.name)
	case fork != 0 && !mayLose:
		return fmt.Errorf("%s takes writes too, and lacks what this cluster has committed after %s. If that site is the one to keep, "+
			"--may-lose-commits discards those commits here, and saves them for pgquorum discarded", a.name, fork)
	}
	return nil
}

// Demoted reports whether the node has followed no primary since its demotion.
func (f *Follower) Demoted() bool { return f.recorded().Demoted != nil }

// becomeStandby prepares the data of a demoted member for a start.
func (f *Follower) becomeStandby(ctx context.Context) error {
	r := f.recorded()
	if r.Demoted == nil || f.opt.Postgres.Running() {
		return nil
	}
	if disk, err := f.opt.Postgres.Disk(ctx); err != nil || disk.Kind != pgctl.Present || disk.Control.SystemID != r.System {
		return err
	}
	return f.config.copy().BecomeStandby(ctx, r.Demoted.Primary)
}

// completeDemotion makes this an ordinary node of a standby cluster, once it has replayed WAL of the other site's primary.
func (f *Follower) completeDemotion(ctx context.Context, s cluster.FollowStatus, a answer) error {
	if !f.Demoted() || s.State != cluster.FollowStreaming || a.Standby || (len(a.History) > 0 && s.Replayed <= a.History[len(a.History)-1].Switch) {
		return nil
	}
	if err := f.config.copy().DropFollowerSlots(ctx); err != nil {
		return err
	}
	return f.update(func(r *record) { r.Demoted = nil })
}

// rejoin takes a diverged copy back to a fork. Only a demoted one is rewound: that destroys the copy if it fails, and the
// others diverge just when their source is in trouble.
func (f *Follower) rejoin(ctx context.Context, s *cluster.FollowStatus, a answer, fork cluster.LSN) error {
	why := errors.New("the source has gone on without WAL that this node has")
	if all, ok := f.source.(*servers); ok && f.Demoted() && !a.Standby && !f.opt.NoRewind {
		// A failed rewind must not leave this site without any copy.
		if f.recorded().Demoted.Primary && f.opt.PeersRejoin != nil && f.opt.PeersRejoin() {
			s.State, s.Note = cluster.FollowWaiting, "it keeps its data until another node of this site streams"
			return nil
		}
		f.opt.Log.Warn("rewinding", "reason", why.Error(), "from", a.name)
		f.publish(cluster.FollowStatus{State: cluster.FollowRewinding, Source: a.name})
		if err := f.stopPostgres(ctx); err != nil {
			return err
		}
		if why = all.rewind(ctx, f.chosen, fork); why == nil || errors.Is(why, pgctl.ErrSourceUnreachable) {
			return why
		}
	}
	f.opt.Log.Warn("cloning again", "reason", why.Error(), "from", a.name)
	return f.clone(ctx, s, f.source, f.recorded().System, fork)
}
