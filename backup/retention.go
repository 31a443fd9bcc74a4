// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// Retention deletes from a repository, a cluster's folder in the bucket, what no restore within the recovery window
// needs. It runs after a base backup, on the node that took it. The newest base backup from before the window stays,
// with everything after it. So do the monthly backups. Whole predecessors, the folders that the cluster used before a
// restore or an upgrade, go last (PROTOCOL 19.7, 19.22, 19.23).
//
// A deletion cannot be undone, so doubt means keeping: a failed restore test, unreadable metadata, a clock that may
// have jumped, or a node that is set to keep more.

// orphanMaxAge is the age at which the objects of an interrupted base backup are deleted.
const orphanMaxAge = 48 * time.Hour

// retention is what to keep.
type retention struct {
	window  time.Duration // for point-in-time recovery
	months  int           // the number of monthly backups; zero: those that exist stay
	earlier time.Duration // for how long to keep a predecessor; zero: for good

	interval time.Duration // the longest planned time between two base backups
}

// retention returns the policy in effect. A node that lacks a setting must not delete what the others would keep.
func (a *Archiver) retention(state ClusterState) retention {
	r := retention{a.Keep, a.KeepMonthly, a.KeepEarlier, a.cadence().interval()}
	forGood := r.earlier == 0 || state.MayUndo // the rollback of an upgrade or a restore continues the predecessor
	for _, o := range state.Standbys {
		r.window, r.months, r.earlier = max(r.window, o.Keep), max(r.months, o.KeepMonthly), max(r.earlier, o.KeepEarlier)
		forGood = forGood || o.KeepEarlier == 0
	}
	if forGood {
		r.earlier = 0
	}
	return r
}

// trustedTime returns the time from which the window is counted back. A clock that has jumped ahead would make all
// older backups expire at once. So after an unusually long pause it is the end of the base backup before the newest.
func (r retention) trustedTime(now time.Time, bases []BaseBackup) time.Time {
	if n := len(bases); n > 1 && now.Sub(bases[n-2].Ended) > r.interval+baseInterval {
		return bases[n-2].Ended
	}
	return now
}

// applyRetention deletes what has expired, and returns the IDs of any whole repositories among that. After a failed restore
// test it deletes nothing: an old backup may be the last good one.
func (repo *Repository) applyRetention(ctx context.Context, lin lineage, r retention) (folders []string, err error) {
	l, err := repo.list(ctx, nil)
	if err != nil {
		return nil, err
	}
	test, errTest := repo.lastRestoreTest(ctx)
	bases, errBases := l.baseBackups(ctx)
	bases, errDamagedBases := l.addDamaged(ctx, bases)
	stored, errMonthly := l.describedIn(ctx, monthlyFolder)
	if err := cmp.Or(errTest, errBases, errDamagedBases, errMonthly); err != nil {
		return nil, err
	}
	if test.Error != "" {
		return nil, errors.New("the last restore test failed")
	}
	s, now := l.inventory(lin, bases), r.trustedTime(time.Now(), bases)
	// A backup is sound if it lies in the history of the current timeline (lin), has no damaged page, is not the one
	// that restore tests have given up (Broken), has a credible date, and has all its objects.
	sound := func(b BaseBackup) bool {
		return lin.contains(b.End) && len(b.Damage) == 0 && b.ID != test.Broken && !b.isFutureDated(time.Now()) && s.lacks(b) == ""
	}
	monthly := chooseMonthly(r.months, stored, bases, sound)
	if err := repo.describeMonthly(ctx, stored, monthly); err != nil {
		return nil, err
	}
	keys := expiredKeys(now, r.window, repo, lin, bases, l.objects)
	for _, b := range monthly {
		keys = s.spareMonthly(keys, b)
	}
	// Predecessors go only if the newest base backup is sound, and not the only one. A single one may be the first
	// after weeks of failures, and tells nothing about the clock.
	if err := repo.bucket.Delete(ctx, keys...); err != nil || r.earlier == 0 || len(bases) < 2 || !sound(bases[len(bases)-1]) {
		return nil, err
	}
	return repo.deletePredecessors(ctx, now, r)
}

// splitExpired divides base backups, oldest first. One has expired if a later one can restore the start of the window
// (PROTOCOL 19.7) and has no other damage. No clean one expires while the newest is damaged (24.7.a).
func splitExpired(bases []BaseBackup, precedesWindow func(BaseBackup) bool) (expired, kept []BaseBackup) {
	for i, b := range bases {
		replaced := slices.ContainsFunc(bases[i+1:], func(next BaseBackup) bool { return next.noWorseThan(b) && precedesWindow(next) })
		if irreplaceable := len(b.Damage) == 0 && len(bases[len(bases)-1].Damage) > 0; replaced && !irreplaceable {
			expired = append(expired, b)
		} else {
			kept = append(kept, b)
		}
	}
	return expired, kept
}

// expiredKeys lists the objects not needed for point-in-time recovery within keep: base backups with their files, and
// the WAL, configuration and key-value store before the oldest remaining one. bases include the damaged ones.
func expiredKeys(now time.Time, keep time.Duration, repo *Repository, lin lineage, bases []BaseBackup, objects []bucket.Info) (keys []string) {
	if len(bases) == 0 {
		return nil
	}
	l := listing{repo: repo, objects: objects}
	expired, kept := splitExpired(bases, func(b BaseBackup) bool {
		return b.Ended.Before(now.Add(-keep)) && lin.contains(b.End) && l.missingFile(b) == ""
	})
	for _, b := range expired { // metadata first: without it the files no longer count as a backup
		keys = append(keys, repo.baseMetadataKey(b.ID))
		if len(b.Damage) > 0 {
			keys = append(keys, repo.damagedKey(b.ID))
		}
	}
	start := lin.segmentNo(kept[0].Start.LSN)
	for _, b := range kept { // after a failover that lost WAL, a later backup may start earlier
		start = min(start, lin.segmentNo(b.Start.LSN))
	}
	for _, o := range objects {
		rest := strings.Split(strings.TrimPrefix(o.Key, repo.ID+"/"), "/")
		switch {
		case len(rest) > 2 && rest[0] == "base":
			if orphan := !includesBase(bases, rest[1]) && now.Sub(o.Modified) > orphanMaxAge; orphan || includesBase(expired, rest[1]) {
				keys = append(keys, o.Key)
			}
		case rest[0] == "wal" || rest[0] == "part":
			if _, n, ok := wal.ParseSegment(walName(o.Key), repo.Segment); ok && n < start {
				keys = append(keys, o.Key)
			}
		}
	}
	return slices.Concat(keys, repo.expiredVersionKeys(configFolder, kept, objects), repo.expiredVersionKeys(storeFolder, kept, objects))
}
