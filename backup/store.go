// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/cluster"
)

// The cluster's key-value store lives in raft, so no base backup has it. PID 1 keeps its current content in
// Setup.StoreFile, and the primary copies that to the repository, the cluster's folder in the bucket, at most once a
// minute. Like a version of the configuration, each copy has a number and a time in its name, by which a restore picks
// the one for its target (PROTOCOL 18.8).

const (
	storeFolder   = "store"
	storeInterval = time.Minute // between two copies, or attempts
	maxStoreJSON  = 8 << 20     // JSON may need six bytes for one

	// EmptyStore is the copy of a store without keys.
	EmptyStore = "{}"
)

// storeProgress is how far a writer has stored the key-value store.
type storeProgress struct {
	stored  uint64 // the last ClusterState.StoreCopy, a count of changes, that is in the bucket
	version uint64 // its number in the repository
	triedAt time.Time
	failed  bool // the last attempt failed; only a second failure is reported as a problem
}

// archiveStore makes no request unless the store has changed. Its errors do not hold up the WAL.
func (a *Archiver) archiveStore(ctx context.Context, s *shipper, current uint64) {
	p := &s.store
	if current == p.stored || s.now().Before(p.triedAt.Add(storeInterval)) {
		return
	}
	p.triedAt = s.now()
	problem := ""
	switch version, err := s.repo.putStore(ctx, a.StoreFile, s.now()); {
	case err == nil:
		p.stored, p.version, p.failed = current, version, false
	case ctx.Err() != nil:
	case p.failed:
		problem = "the key-value store is not archived, so a restore would get an older one: " + err.Error()
	default:
		p.failed = true
		a.Log.Warn("the key-value store is not archived, will retry", "err", err)
	}
	a.updateStatus(func(_ *cluster.Archive, t *problems) { t.store = problem })
}

// putStore stores the file as the next copy, unless the last one equals it. It returns the number of that copy.
func (repo *Repository) putStore(ctx context.Context, file string, now time.Time) (version uint64, err error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return 0, err
	}
	all, err := repo.listVersions(ctx, storeFolder)
	if err != nil {
		return 0, err
	}
	last, next := []byte(EmptyStore), storedVersion{1, now.UnixMilli()}
	if n := len(all); n > 0 {
		next.version = all[n-1].version + 1
		last, _, _ = repo.readVersion(ctx, repo.versionKey(storeFolder, all[n-1]), maxStoreJSON) // one that is unreadable is replaced
	}
	if bytes.Equal(text, last) {
		return next.version - 1, nil
	}
	return next.version, repo.putCompressed(ctx, repo.versionKey(storeFolder, next), bytes.NewReader(text), bucket.Options{Sum: checksum(text), Private: true})
}

// Store returns the last copy of the key-value store from before the target time, or else the newest: a JSON object of
// keys and values. A damaged copy is no error, because the data matters more: warnings names it.
func (p *RestorePlan) Store(ctx context.Context) (text []byte, warnings []string, err error) {
	all, err := p.Line.listVersions(ctx, storeFolder)
	for i := versionInForce(all, p.Time); i >= 0 && err == nil; i-- {
		var damage string
		key := p.Line.versionKey(storeFolder, all[i])
		if text, damage, err = p.Line.readVersion(ctx, key, maxStoreJSON); err == nil && json.Unmarshal(text, new(map[string]string)) == nil {
			return text, warnings, nil
		}
		warnings = append(warnings, fmt.Sprintf("the object %s in %s is damaged or unreadable (%s)", key, p.Line.bucket, cmp.Or(damage, "it holds no keys and values")))
	}
	return []byte(EmptyStore), warnings, err
}
