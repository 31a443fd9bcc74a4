// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/bytesize"
	"github.com/pgquorum/pgquorum/internal/progress"
)

// A base backup must never count before it can be restored, and old ones must never go before their successor counts.
// It counts once its description, a small JSON object, is in the repository (the cluster's folder in the bucket). So
// the node that the primary has chosen, usually a standby, works in this order:
//
//  1. Stream BASE_BACKUP from the local server to the bucket, checking its files and pages on the way.
//  2. Wait until the primary has archived the WAL that the backup needs, and check that the bucket lists everything.
//  3. Write the description. That of a backup with damaged pages is set apart, as a last resort.
//  4. Run a restore test if one is due, and only then delete what has expired.

// BaseBackup is the metadata of a base backup. It is written last, after verification: without it the backup does not count
// (PROTOCOL 19.5).
type BaseBackup struct {
	ID       string           `json:"id"`   // start time and node name
	Node     string           `json:"node"` // the node that took it
	Began    time.Time        `json:"began"`
	Ended    time.Time        `json:"ended"`
	Start    cluster.Position `json:"start"` // recovery needs the WAL from Start to End for consistency
	End      cluster.Position `json:"end"`
	Archives []Archive        `json:"archives"`
	Bytes    int64            `json:"bytes"`  // uncompressed size
	Stored   int64            `json:"stored"` // size in the bucket

	Libraries string `json:"libraries,omitempty"` // shared_preload_libraries: a restore may need them

	// These repeat the repository's metadata, a history file and the name of the key, so that a restore works even if
	// those objects are lost (PROTOCOL 19.18). Releases up to 0.2.0 wrote none.
	Line    Facts           `json:"line,omitzero"`
	History cluster.History `json:"history,omitempty"` // of End.Timeline
	Key     string          `json:"key,omitempty"`     // how the public key ends that it is encrypted with

	Damage cluster.Pages `json:"damage,omitempty"` // the first damaged pages
}

// Archive is one tar file of a base backup: the data directory, or one tablespace.
type Archive struct {
	Name  string `json:"name"`           // base.tar, 16385.tar
	Path  string `json:"path,omitempty"` // original location of the tablespace
	Parts int    `json:"parts"`          // number of objects: Name.000 and so on
}

const (
	maxTarObjectSize = 1 << 30 // maximum size of one object of a tar archive
	manifestFile     = "backup_manifest"
)

func (repo *Repository) tarKey(base, name string, part int) string {
	return repo.key("base", base, fmt.Sprintf("%s%s.%03d", name, zstdSuffix, part))
}

func (repo *Repository) baseMetadataKey(id string) string { return repo.key("backups", id+".json") }

// BaseBackups returns the repository's base backups, oldest first.
func (repo *Repository) BaseBackups(ctx context.Context) ([]BaseBackup, error) {
	list, err := repo.bucket.List(ctx, repo.key("backups")+"/")
	if err != nil {
		return nil, err
	}
	return listing{repo: repo, objects: list, read: map[objectVersion]json.RawMessage{}}.baseBackups(ctx)
}

// sortByAge sorts oldest first. Backups that a wrong clock dated in the future come first: otherwise one of them would
// count as the newest until that date.
func sortByAge(now time.Time, bases []BaseBackup) []BaseBackup {
	slices.SortFunc(bases, func(a, b BaseBackup) int { return a.Began.Compare(b.Began) })
	if i := slices.IndexFunc(bases, func(b BaseBackup) bool { return b.isFutureDated(now) }); i > 0 {
		return slices.Concat(bases[i:], bases[:i])
	}
	return bases
}

func (b BaseBackup) isFutureDated(now time.Time) bool { return b.Began.After(now.Add(maxClockSkew)) }

func baseID(node string, at time.Time) string {
	return at.UTC().Format("20060102T150405Z") + "-" + strings.ToLower(node)
}

// takeBaseBackup takes and verifies a base backup, runs a restore test if one is due, and applies the retention policy.
// when is the time at which the primary ordered it, by the primary's clock, and becomes part of its ID.
func (a *Archiver) takeBaseBackup(ctx context.Context, state ClusterState, when time.Time) (err error) {
	doing := func(text string) { a.updateStatus(func(out *cluster.Archive, _ *problems) { out.Doing = text }) }
	doing("beginning a base backup")
	repo, err := a.openRepository(ctx, state)
	if err != nil {
		return err
	}
	if there, err := repo.isDescribed(ctx, baseID(a.Node, when)); there || err != nil {
		return err // this process restarted after completing it
	}
	if off := time.Since(when); off.Abs() > maxClockSkew { // a wrong date would mislead retention
		return fmt.Errorf("the base backup was scheduled for %s, but this node's clock shows %s: is a clock wrong, "+
			"or was an earlier attempt interrupted?", when.UTC().Format(time.RFC3339), time.Now().UTC().Format(time.RFC3339))
	}
	if err := repo.checkKeyFor(ctx, time.Time{}); err != nil {
		return err
	}
	defer func() {
		if err != nil { // repeated attempts would fill the bucket
			err = errors.Join(err, repo.deleteIncomplete(ctx, baseID(a.Node, when)))
		}
	}()
	steps := progress.Report(time.Now, doing, a.Log)
	check := a.newPageCheck()
	b, err := repo.uploadBaseBackup(ctx, a.Node, state.Server, when, check, steps.Begin("copying the data"))
	if err != nil {
		return err
	}
	// On a standby, b.End may precede commits that were made before the backup began. A user expects those to be safe
	// once the backup is complete, so it also waits for the WAL that this node has flushed by now.
	copied, _ := a.currentState()
	a.requestWAL(max(b.End.LSN, copied.End))
	defer a.requestWAL(0)
	archived := func() (lineage, error) {
		doing("waiting for the WAL of the base backup (" + bytesize.Format(b.Bytes) + " copied)")
		err := a.awaitWAL(ctx, b.End.LSN, copied.End)
		state, _ = a.currentState()
		b.History = state.lineage(repo).historyOf(b.End.Timeline)
		return state.lineage(repo), err
	}
	if err := repo.commitBaseBackup(ctx, &b, check, archived); err != nil {
		if errors.Is(err, errDamaged) { // the backup is kept, and such backups must not pile up (PROTOCOL 24.7.a)
			a.deleteExpired(ctx, repo, state, doing)
		}
		return err
	}
	a.Log.Info("base backup completed and verified", "id", b.ID, "data", bytesize.Format(b.Bytes),
		"stored", bytesize.Format(b.Stored), "took", b.Ended.Sub(b.Began).Round(time.Second).String())
	if err := a.testRestoreIfDue(ctx, repo, doing); err != nil {
		a.Log.Warn("the result of the restore test is not known, so old backups are not deleted", "err", err)
		return nil
	}
	a.deleteExpired(ctx, repo, state, doing)
	return nil
}

// deleteExpired applies the retention policy after a base backup.
func (a *Archiver) deleteExpired(ctx context.Context, repo *Repository, state ClusterState, doing func(string)) {
	doing("deleting old backups")
	policy := a.retention(state)
	// The restore test may have taken hours. If the timeline, role or folder has changed since, the cluster may have
	// gone back to one of its earlier repositories, so none of those is deleted.
	if now, _ := a.currentState(); now.shipperKey() != state.shipperKey() {
		policy.earlier = 0
	}
	folders, err := repo.applyRetention(ctx, state.lineage(repo), policy)
	for _, id := range folders {
		a.Log.Info("an earlier folder of this cluster has expired, and is deleted", "id", id)
	}
	if err != nil {
		a.Log.Warn("old backups are not deleted", "err", err)
	}
}

// requestWAL asks the primary to archive the WAL before end without waiting for partialInterval.
func (a *Archiver) requestWAL(end cluster.LSN) {
	a.updateStatus(func(out *cluster.Archive, _ *problems) { out.Awaits = end })
}

// awaitWAL waits, as long as the archive advances, for the WAL that makes a base backup consistent and for what this
// node had flushed by then. A rewind may take back the latter.
func (a *Archiver) awaitWAL(ctx context.Context, consistent, flushed cluster.LSN) error {
	limit, reached := time.Now().Add(baseWALTimeout), cluster.LSN(0)
	for {
		state, changed := a.currentState()
		// A standby knows how far the archive reaches from what the primary has told it. End is this node's end of WAL.
		sent, end := state.Told.Sent, max(consistent, min(flushed, state.End))
		if state.Primary {
			a.mu.Lock()
			sent = a.status.Sent
			a.mu.Unlock()
		}
		switch {
		case sent >= end:
			return nil
		case ctx.Err() != nil:
			return ctx.Err()
		case sent > reached:
			limit, reached = time.Now().Add(baseWALTimeout), sent
		case time.Now().After(limit):
			return fmt.Errorf("WAL up to %s is not archived, and the archive has not advanced for %s", end, baseWALTimeout)
		}
		wait(ctx, changed, time.Second)
	}
}

// commitBaseBackup writes the metadata of an uploaded base backup, once the bucket has all that it needs.
func (repo *Repository) commitBaseBackup(ctx context.Context, b *BaseBackup, check *pageCheck, archived walWait) (err error) {
	if err := repo.reencryptVersions(ctx, b.Began); err != nil {
		return err
	}
	if err := repo.requireObjects(ctx, *b, archived); err != nil {
		return err
	}
	if b.Damage, err = check.damage(ctx); err != nil {
		return err
	}
	b.Ended = time.Now().UTC()
	if len(b.Damage) > 0 {
		return cmp.Or(repo.writeJSON(ctx, repo.damagedKey(b.ID), b, false), fmt.Errorf("%w: %s. See pgquorum status", errDamaged, b.Damage))
	}
	return repo.writeJSON(ctx, repo.baseMetadataKey(b.ID), b, false)
}

// deleteIncomplete deletes the objects of a base backup that has no metadata.
func (repo *Repository) deleteIncomplete(ctx context.Context, id string) error {
	// The write may have succeeded despite an error.
	if counts, err := repo.isDescribed(ctx, id); counts || err != nil {
		return err
	}
	objects, err := repo.bucket.List(ctx, repo.key("base", id)+"/")
	if err != nil {
		return err
	}
	var keys []string
	for _, o := range objects {
		keys = append(keys, o.Key)
	}
	return repo.bucket.Delete(ctx, keys...)
}
