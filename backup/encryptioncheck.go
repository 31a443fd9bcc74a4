// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
)

// The status claims that the backups are "encrypted since" some time. key.json, which names the key of the cluster's
// folder in the bucket, says only what the primary intends: a node without the key may have been writing already, and
// one of release 0.2.0 goes on. So the claim rests on the first bytes of the objects themselves, and begins after the
// last plain one (PROTOCOL 19.19). That takes a request for each object, so the bucket records how far they are read.

const (
	checkedFile = "encrypted.json"
	// lateArrival is how much older than the newest object another may look when it appears: an upload takes time, and a
	// directory has the clocks of all nodes.
	lateArrival = 2 * maxClockSkew
	// maxChecked bounds the requests of one check. The claim then begins with the oldest object that was read.
	maxChecked = 10000
)

// checkedRange is the content of checkedFile. It spares later checks the older objects, and its loss costs only requests.
type checkedRange struct {
	After time.Time `json:"after,omitzero"` // the objects after this time are encrypted
	Until time.Time `json:"until,omitzero"` // as far as they were written before this one
}

// encryptionCheck reads the first bytes of each object with data, once.
type encryptionCheck struct {
	stored, found checkedRange           // what checkedFile has, and what it should have after the last update
	encrypted     map[objectVersion]bool // of the objects after stored.Until
	since         time.Time              // the claim; zero: there is none
}

// update reads the listed objects that no earlier check has covered, and sets c.since.
func (c *encryptionCheck) update(ctx context.Context, l listing, key keyRecord, now time.Time) (err error) {
	if key.ID == "" {
		*c = encryptionCheck{}
		return nil
	}
	if c.stored, _, err = l.readListed[checkedRange](ctx, l.repo.key(checkedFile)); err != nil {
		return err
	}
	c.found = c.stored
	objects := l.privateSince(later(key.Since, c.stored.Until))
	if len(objects) > maxChecked {
		c.found.After, objects = later(c.found.After, objects[maxChecked].Modified), objects[:maxChecked]
	}
	if err := c.read(ctx, l.repo.bucket, objects); err != nil {
		return err
	}
	if i := slices.IndexFunc(objects, func(o bucket.Info) bool { return !c.encrypted[versionOf(o)] }); i >= 0 {
		c.found.After = later(c.found.After, objects[i].Modified)
	}
	c.since = nextSecond(later(key.Since.Add(-time.Nanosecond), c.found.After)).UTC()
	if len(objects) == 0 {
		return nil
	}
	newest := objects[0].Modified
	if !newest.After(c.found.After) { // the newest object is plain, so more such may follow
		c.since = time.Time{}
	}
	if newest.Before(now.Add(maxClockSkew)) { // or a wrong clock would exempt the objects to come
		c.found.Until = later(c.found.Until, newest.Add(-lateArrival))
	}
	return nil
}

// privateSince returns the objects that hold data and were written from a time on, newest first.
func (l listing) privateSince(from time.Time) (objects []bucket.Info) {
	for _, folder := range []string{"base", "wal", "part", configFolder, storeFolder} {
		for _, o := range l.folder(folder) {
			if !o.Modified.Before(from) && strings.Contains(o.Key, zstdSuffix) && !strings.HasSuffix(o.Key, ".history"+zstdSuffix) {
				objects = append(objects, o)
			}
		}
	}
	slices.SortFunc(objects, func(a, b bucket.Info) int { return b.Modified.Compare(a.Modified) })
	return objects
}

// read sets c.encrypted for these objects. One that is gone shows nothing to anyone.
func (c *encryptionCheck) read(ctx context.Context, b bucket.Bucket, objects []bucket.Info) error {
	next := make(map[objectVersion]bool, len(objects))
	for batch := range slices.Chunk(objects, maxUploads) {
		var encrypted [maxUploads]bool
		var errs [maxUploads]error
		var all sync.WaitGroup
		for i, o := range batch {
			var known bool
			if encrypted[i], known = c.encrypted[versionOf(o)]; !known {
				all.Go(func() { encrypted[i], errs[i] = bucket.IsEncrypted(ctx, b, o.Key) })
			}
		}
		all.Wait()
		for i, o := range batch {
			gone := errors.Is(errs[i], bucket.ErrNotFound)
			if errs[i] != nil && !gone {
				return errs[i]
			}
			next[versionOf(o)] = encrypted[i] || gone
		}
	}
	c.encrypted = next
	return nil
}

// store records what the last update has found, if that is new.
func (c *encryptionCheck) store(ctx context.Context, repo *Repository) error {
	if c.found.After.Equal(c.stored.After) && c.found.Until.Equal(c.stored.Until) {
		return nil
	}
	return repo.writeJSON(ctx, repo.key(checkedFile), c.found, false)
}
