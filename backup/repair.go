// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"errors"
	"io/fs"
	"path/filepath"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// The primary regularly audits its repository, the cluster's folder in the bucket: it lists it, to find objects that
// have vanished. This file stores them again where that is possible: metadata from memory or from the previous audit,
// and segments from pg_wal. None of that overwrites an object. The unfinished segment, the configuration and the
// key-value store keep changing, so they are left to the shipper, the loop that uploads them anyway.

// lostObject is an object that the writer can store again.
type lostObject struct {
	key string
	put func(context.Context) error
}

// planRepairs returns what the repository has lost and this node still has, except what the shipper alone writes. Any other
// loss that matters makes a base backup due. before are the findings of the last audit, want is what the shipper has
// stored, and indexed says whether the bucket's list of repositories still has this one.
func (a *Archiver) planRepairs(s inventory, state ClusterState, before findings, want shipped, indexed bool) (all []lostObject) {
	repo := s.repo
	if !indexed {
		all = append(all, lostJSON(repo, repo.indexKey(), repo.Facts))
	}
	// keyFile names the encryption key that the repository uses.
	if key := repo.key(keyFile); !s.has(key) && before.keyUsed.ID != "" {
		all = append(all, lostJSON(repo, key, before.keyUsed))
	}
	// If no base backup is left, the last test result stays lost, so that the next base backup is tested.
	if key := repo.restoreTestKey(); !s.has(key) && !before.lastTest.At.IsZero() && len(s.bases) > 0 {
		all = append(all, lostJSON(repo, key, before.lastTest))
	}
	// This and the next two objects keep a copy of the cluster from writing here (probe.go, rest.go, claim.go).
	if key, probe := repo.key("question.json"), a.writerFor(state); !s.has(key) && probe != nil {
		all = append(all, lostJSON(repo, key, probe.nonce))
	}
	// An idle writer rests: it makes fewer requests, and so would not store these two again soon.
	if a.isResting() && (!s.has(repo.key("objection.json")) || !s.has(repo.key(claimFile))) {
		a.setResting(false) // an active writer renews both
	}
	if s.lacksHistoryFile() {
		all = append(all, lostObject{repo.walKey(wal.HistoryName(s.lineage.Timeline)),
			func(ctx context.Context) error { return repo.archiveHistory(ctx, s.lineage) }})
	}
	dir := filepath.Join(a.DataDir, "pg_wal")
	for _, name := range lostSegments(s, dir, want.sent) {
		all = append(all, lostObject{repo.walKey(name), func(ctx context.Context) error { return repo.archiveSegment(ctx, dir, name, nil) }})
	}
	return all
}

func lostJSON[T any](repo *Repository, key string, v T) lostObject {
	return lostObject{key, func(ctx context.Context) error { return repo.writeJSON(ctx, key, v, true) }}
}

// lostSegments returns the complete segments before sent that only dir has, oldest first. They are needed even if no base
// backup is left: the next one begins at a standby's last restartpoint.
func lostSegments(s inventory, dir string, sent cluster.LSN) (names []string) {
	var expired uint64
	if len(s.bases) > 0 {
		expired = s.lineage.segmentNo(s.bases[0].Start.LSN)
	}
	for n := s.lineage.segmentNo(sent); n > expired; n-- {
		name := s.lineage.segmentName(n - 1)
		if !fsinfo.Resolves(filepath.Join(dir, name)) {
			break
		}
		if !s.has(s.repo.walKey(name)) {
			names = append(names, name)
		}
	}
	slices.Reverse(names)
	return names
}

// repair stores lost objects again, as long as this node is the writer, and then has the shipper do its part.
func (a *Archiver) repair(ctx context.Context, au *auditor, state ClusterState, lost []lostObject) error {
	defer func() {
		// The audit has missed something that only the shipper stores.
		if au.reship {
			a.reship.Store(true)
		}
	}()
	if len(lost) == 0 {
		return nil
	}
	a.Log.Warn("objects have vanished from the backups, and are stored again", "count", len(lost), "first", lost[0].key)
	if err := au.repo.requireKey(au.keyUsed); err != nil {
		return err
	}
	for _, o := range lost {
		if now, _ := a.currentState(); now.shipperKey() != state.shipperKey() || a.writerFor(now) == nil {
			return nil
		}
		err := o.put(ctx)
		// It is no failure if the object is back, if PostgreSQL has removed the segment, or if only a cleanup was
		// refused.
		if err != nil && !errors.Is(err, bucket.ErrExists) && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, errRecycled) && !errors.Is(err, errPiecesStay) {
			return err
		}
	}
	return nil
}

// reshipIfAsked has the writer's shipper check its key, and forget what it has stored of the objects that change.
func (a *Archiver) reshipIfAsked(ctx context.Context, s *shipper) error {
	if !a.reship.Swap(false) {
		return nil
	}
	if err := s.repo.useKey(ctx, s.now()); err != nil {
		a.reship.Store(true)
		return err
	}
	// Zero counts as not stored, and resend has the unfinished segment uploaded again.
	s.config.stored, s.store.stored, s.store.version, s.store.triedAt, s.resend = 0, 0, 0, time.Time{}, true
	return nil
}
