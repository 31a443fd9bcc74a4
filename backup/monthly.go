// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/backup/bucket"
)

// Users may keep one base backup of each month for far longer than the window for point-in-time recovery. Nothing is
// copied for that. A base backup counts through its description, a JSON object in backups/, and a monthly one has a
// second description in monthly/, which outlives the first. Retention spares its files and the WAL that makes it
// consistent. So it can be restored only to its own end, and is no part of the recovery window (PROTOCOL 19.22).
//
// A repository is one cluster's folder in the bucket, and a target's Line is the ID of one. An inventory is what a
// listing of it offers for a restore.

const (
	monthlyFolder = "monthly"
	monthlyPrefix = "monthly:" // of a recovery target
	monthLayout   = "2006-01"
)

func (b BaseBackup) month() string { return b.Began.UTC().Format(monthLayout) }

func (repo *Repository) monthlyKey(month string) string {
	return repo.key(monthlyFolder, month+".json")
}

// lacks returns the key of an object without which a base backup cannot be restored even to its own end, or "".
func (s inventory) lacks(b BaseBackup) string {
	if name := s.missingBetween(b.Start.LSN, b.End.LSN); name != "" {
		return s.missingKey(name)
	}
	return s.missingFile(b)
}

// chooseMonthly returns the monthly backups to keep, oldest first: the first sound base backup of each month, and count sound
// ones in all. A count of zero changes nothing, because the setting may be missing by mistake. stored are the monthly
// backups so far, and sound tells whether a backup is complete and undamaged. An unsound one takes up none of the
// count.
func chooseMonthly(count int, stored, bases []BaseBackup, sound func(BaseBackup) bool) (keep []BaseBackup) {
	if count == 0 {
		return stored
	}
	byMonth := map[string]BaseBackup{}
	for _, b := range stored {
		byMonth[b.month()] = b
	}
	for _, b := range bases {
		if old, taken := byMonth[b.month()]; (!taken || !sound(old)) && sound(b) {
			byMonth[b.month()] = b
		}
	}
	for _, month := range slices.Backward(slices.Sorted(maps.Keys(byMonth))) {
		if count == 0 {
			break
		}
		keep = append(keep, byMonth[month])
		if sound(byMonth[month]) {
			count--
		}
	}
	slices.Reverse(keep)
	return keep
}

// describeMonthly replaces the stored descriptions by those to keep.
func (repo *Repository) describeMonthly(ctx context.Context, stored, keep []BaseBackup) error {
	for _, b := range keep {
		if slices.ContainsFunc(stored, func(old BaseBackup) bool { return old.ID == b.ID }) {
			continue
		}
		if err := repo.writeJSON(ctx, repo.monthlyKey(b.month()), b, false); err != nil {
			return err
		}
	}
	var expired []string
	for _, old := range stored {
		if !slices.ContainsFunc(keep, func(b BaseBackup) bool { return b.month() == old.month() }) {
			expired = append(expired, repo.monthlyKey(old.month()))
		}
	}
	return repo.bucket.Delete(ctx, expired...)
}

// spareMonthly removes from some keys what a monthly backup needs: its files and WAL, and the configuration and key-value store
// of its time.
func (s inventory) spareMonthly(keys []string, b BaseBackup) []string {
	versions := map[string]bool{}
	for _, folder := range []string{configFolder, storeFolder} {
		all := s.repo.versionsAmong(folder, s.folder(folder))
		for i, last := max(0, versionInForce(all, b.Began)), versionInForce(all, b.Ended); i <= last; i++ {
			versions[s.repo.versionKey(folder, all[i])] = true
		}
	}
	files := s.repo.key("base", b.ID)
	return slices.DeleteFunc(keys, func(key string) bool {
		_, n, isWAL := s.lineage.parseSegment(walName(key))
		return versions[key] || path.Dir(key) == files || (isWAL && s.lineage.segmentNo(b.Start.LSN) <= n && n <= s.lineage.segmentNo(b.End.LSN))
	})
}

// chooseMonthlyRepository returns the repository that has a target's monthly backup. own is the ID of the cluster that asks, or
// empty.
func chooseMonthlyRepository(ctx context.Context, b bucket.Bucket, m RecoveryTarget, own string) (*Repository, error) {
	all, err := Repositories(ctx, b)
	if err != nil {
		return nil, err
	}
	var found []*Repository
	var targets []string
	for _, repo := range all {
		there, err := repo.exists(ctx, repo.monthlyKey(m.Month))
		if err != nil {
			return nil, err
		}
		if there && (m.Line == "" || m.Line == repo.ID) {
			found, targets = append(found, repo), append(targets, RecoveryTarget{Line: repo.ID, Month: m.Month}.String())
		}
	}
	if len(found) == 0 {
		return nil, fmt.Errorf("%s has no backup %s: pgquorum backups lists the monthly ones", b, m)
	}
	if m.Line == "" { // another cluster's is never taken unasked
		if own == "" && !slices.ContainsFunc(all, func(repo *Repository) bool { return !repo.writtenBy(all[0].ID) }) {
			own = all[0].ID
		}
		found = slices.DeleteFunc(found, func(repo *Repository) bool { return !repo.writtenBy(own) })
	}
	if len(found) != 1 {
		return nil, fmt.Errorf("%s has several folders, so name the one that you mean: %s", b, strings.Join(targets, " or "))
	}
	return found[0], nil
}

// findMonthly plans the restore of a monthly backup, up to its last record.
func (q Search) findMonthly(ctx context.Context, m RecoveryTarget) (Found, error) {
	repo, err := chooseMonthlyRepository(ctx, q.Bucket, m, q.Cluster)
	if err != nil {
		return Found{}, err
	}
	s, err := repo.loadInventory(ctx)
	if err != nil {
		return Found{}, err
	}
	p := s.wholeWAL()
	if err := readJSON(ctx, repo.bucket, repo.monthlyKey(m.Month), &p.Base); err != nil {
		return Found{}, err
	}
	if lost := s.lacks(p.Base); lost != "" {
		return Found{}, fmt.Errorf("%s lacks the object %s, which %s needs: put it back if you have it, or name another month", repo.bucket, lost, m)
	}
	// The WAL after the backup may have expired, so recovery gets the backup's last record as its target.
	// The scan finds where that record starts.
	stop := stopFinder{target: RecoveryTarget{LSN: p.Base.End.LSN}}
	if err := q.scan(ctx, p, p.Base.Start.LSN, stop.read); err != nil {
		return Found{}, err
	}
	if !stop.reached {
		return Found{}, stop.notReached(repo)
	}
	p.lastRecord, p.Time = stop.start, p.Base.Ended
	return p.foundAt(stop), nil
}
