// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/cluster"
)

// After a change of the encryption key, a user may remove the old one too early. All objects are then still there, but
// some backups cannot be restored, and the reported recovery window must begin after them (PROTOCOL 19.24).
//
// Each base backup's metadata names its key, but that does not settle it: one from a standby begins at the last
// restartpoint, whose WAL may have an earlier key. So a few WAL segments are tried too.

// undecryptable is what a node lacks a key for.
type undecryptable struct {
	bases, monthly []string  // IDs, oldest first
	key            string    // how one of the missing public keys ends; empty: not known
	newest         bool      // bases has the newest one
	usableFrom     time.Time // the end of the base backup after the last of bases; zero: there is none
}

// limitWindow moves the start of a recovery window past them. The zero time means no window.
func (u undecryptable) limitWindow(since time.Time) time.Time {
	if u.newest || since.IsZero() {
		return time.Time{}
	}
	return later(since, u.usableFrom)
}

// problem returns "" if no key is missing.
func (u undecryptable) problem() string {
	text := "PGQUORUM_BACKUP_KEY lacks a key"
	if u.key != "" {
		text = "PGQUORUM_BACKUP_KEY lacks the key whose public key ends with " + u.key
	}
	switch {
	case u.newest:
		return text + ", so this node cannot restore the newest commits"
	case len(u.bases) > 0:
		return text + ", so this node's recovery window begins only at " + u.usableFrom.UTC().Format(time.RFC3339)
	case len(u.monthly) > 0:
		return fmt.Sprintf("%s, so this node cannot restore %d of the monthly backups", text, len(u.monthly))
	}
	return ""
}

// keyCheck tries this node's keys on objects. It reads each once, because the keys last as long as the process.
type keyCheck struct {
	tried, earlier map[objectVersion]bool // whether a key is missing, in this run and the one before
}

// run returns the backups that this node cannot decrypt. current is the key that their folder in the bucket names.
func (c *keyCheck) run(ctx context.Context, s inventory, current keyRecord) (u undecryptable, err error) {
	if current.ID == "" && !slices.ContainsFunc(s.bases, func(b BaseBackup) bool { return b.Key != "" }) {
		return u, nil
	}
	c.earlier, c.tried = c.tried, map[objectVersion]bool{}
	walFrom, err := c.decryptableWAL(ctx, s, current)
	if err != nil {
		return u, err
	}
	for i, b := range s.bases {
		lacks := s.repo.lacksKey(b.Key)
		if lacks {
			u.key = b.Key
		} else if b.Key == "" { // release 0.2.0 named none
			if lacks, err = c.lacksKeyFor(ctx, s.listing, s.repo.baseKey(b.ID, manifestFile)); err != nil {
				return u, err
			}
		}
		if !lacks && b.Start.LSN >= walFrom {
			continue
		}
		u.bases, u.newest, u.usableFrom = append(u.bases, b.ID), i == len(s.bases)-1, time.Time{}
		if !u.newest {
			u.usableFrom = nextSecond(s.bases[i+1].Ended)
		}
	}
	// No claim rests on monthly backups, which may be in cold storage, so an error in reading them fails no audit.
	monthly, _ := s.describedIn(ctx, monthlyFolder)
	for _, b := range monthly {
		if s.repo.lacksKey(b.Key) {
			u.monthly, u.key = append(u.monthly, b.ID), cmp.Or(u.key, b.Key)
		} else if lacks, _ := c.lacksKeyFor(ctx, s.listing, s.segmentKey(s.lineage.segmentNo(b.Start.LSN))); lacks {
			u.monthly = append(u.monthly, b.ID)
		}
	}
	return u, nil
}

// decryptableWAL returns the end of the last segment for which a key is missing, or zero. It tries the first one of each base
// backup, and the last from before the current key: during a rollout, a failover may bring the old key back for a while.
func (c *keyCheck) decryptableWAL(ctx context.Context, s inventory, current keyRecord) (from cluster.LSN, err error) {
	segments := []uint64{0} // the first element becomes the last segment from before the current key
	for _, o := range s.folder("wal") {
		if _, n, ok := s.lineage.parseSegment(walName(o.Key)); ok && o.Modified.Before(current.Since) {
			segments[0] = max(segments[0], n)
		}
	}
	for _, b := range s.bases {
		segments = append(segments, s.lineage.segmentNo(b.Start.LSN))
	}
	for _, n := range segments {
		lacks, err := c.lacksKeyFor(ctx, s.listing, s.segmentKey(n))
		if err != nil {
			return 0, err
		}
		if lacks {
			from = max(from, s.lineage.segmentStart(n+1))
		}
	}
	return from, nil
}

func (s inventory) segmentKey(n uint64) string { return s.repo.walKey(s.lineage.segmentName(n)) }

// lacksKeyFor decrypts the first byte of an object. A lost or damaged one is for the audit and the restore test to find.
func (c *keyCheck) lacksKeyFor(ctx context.Context, l listing, key string) (bool, error) {
	i, found := l.search(key)
	if !found {
		return false, nil
	}
	version := versionOf(l.objects[i])
	lacks, known := c.earlier[version]
	if !known {
		r, _, err := l.repo.bucket.Get(ctx, key)
		if err == nil {
			_, err = io.ReadAll(io.LimitReader(r, 1))
			_ = r.Close()
		}
		lacks = errors.Is(err, bucket.ErrNoKey)
		if lostOrDamaged := errors.Is(err, bucket.ErrNotFound) || errors.Is(err, bucket.ErrCorrupt); err != nil && !lacks && !lostOrDamaged {
			return false, err
		}
	}
	c.tried[version] = lacks
	return lacks, nil
}
