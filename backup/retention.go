// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"errors"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/pgctl/wal"
)

// orphanMaxAge is the age at which the objects of an interrupted base backup are deleted.
const orphanMaxAge = 48 * time.Hour

// applyRetention deletes expired base backups and WAL. After a failed restore test it deletes nothing: an old backup
// may be the last good one.
func (repo *Repository) applyRetention(ctx context.Context, lin lineage, keep time.Duration) error {
	t, err := repo.lastRestoreTest(ctx)
	if err != nil {
		return err
	}
	if t.Error != "" {
		return errors.New("the last restore test failed")
	}
	bases, err := repo.BaseBackups(ctx)
	if err != nil {
		return err
	}
	objects, err := repo.bucket.List(ctx, repo.ID+"/")
	if err != nil {
		return err
	}
	return repo.bucket.Delete(ctx, expiredKeys(time.Now(), keep, repo, lin, bases, objects)...)
}

// longestRetention returns the retention period in effect. A node that lacks the setting must not delete what the
// others would keep.
func longestRetention(own time.Duration, others []StandbyInfo) time.Duration {
	for _, o := range others {
		own = max(own, o.Keep)
	}
	return own
}

// expiredKeys lists the objects not needed for point-in-time recovery within keep: base backups with their files, and
// the WAL, configuration and key-value store before the oldest remaining one. The newest base backup from before the window stays,
// because the start of the window is restored from it (PROTOCOL 19.7).
func expiredKeys(now time.Time, keep time.Duration, repo *Repository, lin lineage, bases []BaseBackup, objects []bucket.Info) (keys []string) {
	// The clock may have jumped: the next backup will show.
	if n := len(bases); n > 1 && now.Sub(bases[n-2].Ended) > 2*baseInterval {
		now = bases[n-2].Ended
	}
	first := 0
	for i, b := range bases {
		if b.Ended.Before(now.Add(-keep)) && lin.contains(b.End) && len(b.Damage) == 0 && (listing{repo: repo, objects: objects}).missingFile(b) == "" {
			first = i
		}
	}
	if len(bases) == 0 {
		return nil
	}
	for _, b := range bases[:first] { // metadata first: without it the files no longer count as a backup
		keys = append(keys, repo.baseMetadataKey(b.ID))
	}
	start := lin.segmentNo(bases[first].Start.LSN)
	for _, b := range bases[first:] { // after a failover that lost WAL, a later backup may start earlier
		start = min(start, lin.segmentNo(b.Start.LSN))
	}
	keepsDamaged := func(id string) bool { return listing{repo: repo, objects: objects}.hasDamagedSince(id, bases[first]) }
	for _, o := range objects {
		rest := strings.Split(strings.TrimPrefix(o.Key, repo.ID+"/"), "/")
		name := strings.TrimSuffix(path.Base(o.Key), zstdSuffix)
		switch {
		case len(rest) > 2 && rest[0] == "base":
			known := slices.IndexFunc(bases, func(b BaseBackup) bool { return b.ID == rest[1] })
			if known >= 0 && known < first || known < 0 && now.Sub(o.Modified) > orphanMaxAge && !keepsDamaged(rest[1]) {
				keys = append(keys, o.Key)
			}
		case rest[0] == damagedFolder && !keepsDamaged(strings.TrimSuffix(name, ".json")):
			keys = append(keys, o.Key)
		case rest[0] == "wal" || rest[0] == "part":
			if _, n, ok := wal.ParseSegment(walName(o.Key), repo.Segment); ok && n < start {
				keys = append(keys, o.Key)
			}
		}
	}
	return slices.Concat(keys, repo.expiredVersionKeys(configFolder, bases[first:], objects), repo.expiredVersionKeys(storeFolder, bases[first:], objects))
}
