// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
)

// A repository names the key that encrypts it. A node that lacks this key would write what a restore cannot read, or what
// anyone can, so it writes nothing (PROTOCOL 19.16). The repository is the cluster's folder in the bucket, and the
// writer is the primary that archives to it.
//
// A node may have several keys: the first encrypts, and all decrypt. A key is named by the end of its public key. To
// change it, the user puts another in front, and the writer records that one.

const keyFile = "key.json"

// noKey is the cluster.Archive.Key of a node without one.
const noKey = "none"

// lostKeyHint follows a writer's bucket.ErrNoKey.
const lostKeyHint = "If it is lost, or to stop encrypting, run pgquorum backup --take-over, which starts a new folder"

// keyRecord is the content of keyFile.
type keyRecord struct {
	ID    string    `json:"public_key_ends_with"`
	Since time.Time `json:"since"`
}

// readKeyRecord returns the zero value for a repository that was never encrypted.
func (repo *Repository) readKeyRecord(ctx context.Context) (k keyRecord, err error) {
	if err = readJSON(ctx, repo.bucket, repo.key(keyFile), &k); errors.Is(err, bucket.ErrNotFound) {
		err = nil
	}
	return k, err
}

func (repo *Repository) lacksKey(id string) bool {
	return id != "" && !slices.Contains(bucket.KeyIDs(repo.bucket), id)
}

func (repo *Repository) requireKey(k keyRecord) error {
	if !repo.lacksKey(k.ID) {
		return nil
	}
	return fmt.Errorf("%w with which %s in %s is encrypted, whose public key ends with %s: add it on every node, "+
		"after a comma if there is another", bucket.ErrNoKey, repo.ID, repo.bucket, k.ID)
}

// currentKey returns how the public key ends that encrypts, or "".
func currentKey(b bucket.Bucket) string {
	if ids := bucket.KeyIDs(b); len(ids) > 0 {
		return ids[0]
	}
	return ""
}

// useKey precedes the writer's uploads. It requires the repository's key, and records a newer one. A standby records none:
// the primary may not have it yet.
func (repo *Repository) useKey(ctx context.Context, now time.Time) error {
	k, err := repo.readKeyRecord(ctx)
	if err == nil {
		err = repo.requireKey(k)
	}
	own := bucket.KeyIDs(repo.bucket)
	if err != nil || len(own) == 0 || own[0] == k.ID {
		return err
	}
	return repo.writeJSON(ctx, repo.key(keyFile), keyRecord{own[0], now.UTC()}, false)
}

// reencryptVersions copies the configuration and key-value store that are in force when a base backup begins, with that
// backup's key. Unchanged, they would never expire, and need an old key or stay unencrypted for good. The originals remain
// for earlier backups.
func (repo *Repository) reencryptVersions(ctx context.Context, began time.Time) error {
	if len(bucket.KeyIDs(repo.bucket)) == 0 {
		return nil
	}
	return errors.Join(repo.copyVersion(ctx, configFolder, maxConfigJSON, began), repo.copyVersion(ctx, storeFolder, maxStoreJSON, began))
}

// copyVersion keeps the version's number, so that it cannot hide one that the primary stores meanwhile.
func (repo *Repository) copyVersion(ctx context.Context, folder string, limit int64, at time.Time) error {
	all, err := repo.listVersions(ctx, folder)
	i := versionInForce(all, at)
	if err != nil || i < 0 {
		return err
	}
	text, damage, err := repo.readVersion(ctx, repo.versionKey(folder, all[i]), limit)
	if err != nil || damage != "" { // a restore does without it
		return err
	}
	return repo.putCompressed(ctx, repo.versionKey(folder, storedVersion{all[i].version, at.UnixMilli()}),
		bytes.NewReader(text), bucket.Options{Sum: checksum(text), Private: true})
}

// checkKeyFor fails before a restore has downloaded anything, if its last WAL could not be read. The zero time means
// the end.
func (repo *Repository) checkKeyFor(ctx context.Context, target time.Time) error {
	k, err := repo.readKeyRecord(ctx)
	if err != nil || (!target.IsZero() && target.Before(k.Since)) {
		return err
	}
	return repo.requireKey(k)
}

// keyDifference describes nodes that do not all encrypt with one key, or returns "".
func keyDifference(self, own string, others []StandbyInfo) string {
	if own == "" || !slices.ContainsFunc(others, func(o StandbyInfo) bool { return o.Key != "" && o.Key != own }) {
		return ""
	}
	var text strings.Builder
	text.WriteString("the nodes have different encryption keys: " + own + " on " + self)
	for _, o := range others {
		if o.Key != "" {
			text.WriteString(", " + o.Key + " on " + string(o.Name))
		}
	}
	return text.String()
}
