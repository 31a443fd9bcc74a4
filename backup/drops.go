// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// Someone who has dropped a table by mistake rarely knows exactly when. pgquorum backups --drops therefore reads the
// archived WAL, and lists each commit that dropped or truncated tables, with the recovery target just before it. The
// period may span several repositories, which are folders in the bucket: a restore or an upgrade begins another. The
// result says what was read of each, so that an empty list is not taken for more than it proves.

// Drop is a commit that has dropped or truncated tables. Its JSON is output of pgquorum backups --drops --json, so keys are
// only added.
type Drop struct {
	At       time.Time `json:"committed"`
	Target   string    `json:"target"` // restores everything before it
	LSN      string    `json:"lsn"`    // of the commit; as a target, it depends on no clock
	Database uint32    `json:"database_oid"`
	Tables   []string  `json:"tables"`
	Unnamed  int       `json:"unnamed_relations,omitempty"` // the WAL does not tell what they were

	DatabaseName string      `json:"database,omitempty"` // absent if unknown
	Qualified    []wal.Table `json:"qualified_tables,omitempty"`
}

// DropList is the result of a search for drops. Its JSON is the output of pgquorum backups --drops --json.
type DropList struct {
	Drops   []Drop           `json:"drops"`   // oldest first
	Folders []SearchedFolder `json:"folders"` // all that may have WAL of the period
}

// SearchedFolder says how much of a repository was searched.
type SearchedFolder struct {
	ID        string     `json:"id"`
	From      time.Time  `json:"from,omitzero"`
	Until     time.Time  `json:"until,omitzero"`      // when its last WAL was stored
	Shortened bool       `json:"shortened,omitempty"` // From is later than was asked, because no earlier time can be restored
	Skipped   SkipReason `json:"skipped,omitempty"`   // then it has no times
}

// SkipReason says why a repository was not searched, or not to its end.
type SkipReason string

// The reasons.
const (
	SkippedOtherCluster SkipReason = "other_cluster"
	SkippedNoBaseBackup SkipReason = "no_base_backup"
	SkippedAtError      SkipReason = "error"
)

// namesLead is how much earlier WAL is read. It has the names of tables, if it reaches back to a checkpoint.
const namesLead = time.Hour

// ListDrops finds the drops since a time that a restore can go back before (PROTOCOL 25.7). After an error the list is
// incomplete.
func (q Search) ListDrops(ctx context.Context, since time.Time) (DropList, error) {
	list := DropList{Drops: []Drop{}, Folders: []SearchedFolder{}}
	all, err := Repositories(ctx, q.Bucket)
	wanted := all
	if q.Cluster != "" {
		local, _ := wal.ReadControl(q.DataDir) // a witness has none
		wanted = pastOf(all, q.Cluster, local.SystemID)
	}
	for _, repo := range all {
		if !slices.Contains(wanted, repo) {
			list.Folders = append(list.Folders, SearchedFolder{ID: repo.ID, Skipped: SkippedOtherCluster})
			continue
		}
		found, folder, failed := q.searchFolder(ctx, repo, since)
		if failed != nil {
			folder, err = SearchedFolder{ID: repo.ID, Skipped: SkippedAtError}, errors.Join(err, failed)
		}
		if folder.ID != "" {
			list.Folders = append(list.Folders, folder)
		}
		for _, d := range found {
			if len(all) > 1 {
				d.Target = repo.ID + "@" + d.Target
			}
			list.Drops = append(list.Drops, d)
		}
	}
	slices.SortStableFunc(list.Drops, func(a, b Drop) int { return a.At.Compare(b.At) })
	return list, err
}

// pastOf returns the repositories of a cluster, and those that its data may have passed through. Each change of the folder keeps
// either the cluster's ID or the system identifier. system is that of the cluster's data, which may have no folder yet.
func pastOf(all []*Repository, clusterID string, system cluster.SystemID) []*Repository {
	present := &Repository{ID: clusterID, System: system}
	var newest *Repository
	for _, repo := range all {
		if repo.writtenBy(clusterID) {
			newest = repo
		}
	}
	// A folder that began later belongs to a copy.
	earlier := all
	if newest != nil {
		earlier = all[:slices.Index(all, newest)+1]
	}
	// The first of the relatives is present itself, which stands for no real folder.
	return relatives(earlier, present)[1:]
}

// searchFolder returns a zero SearchedFolder for a repository that has no WAL of the period.
func (q Search) searchFolder(ctx context.Context, repo *Repository, since time.Time) ([]Drop, SearchedFolder, error) {
	s, err := repo.settledInventory(ctx)
	if err != nil || later(s.last, repo.Began).Before(since.Add(-maxClockSkew)) {
		return nil, SearchedFolder{}, err
	}
	bases := s.consistentBases()
	if len(bases) == 0 {
		return nil, SearchedFolder{ID: repo.ID, Skipped: SkippedNoBaseBackup}, nil
	}
	from := later(since, recoverableSince(s.names, s.lineage, bases, s.lineage.endOf(s.names)))
	drops, err := q.dropsIn(ctx, s, from)
	if err == nil && s.lostHistory != "" { // the WAL of that timeline was not read
		err = repo.newDamageError(repo.walKey(s.lostHistory), "it is missing")
	}
	return drops, SearchedFolder{ID: repo.ID, From: nextSecond(from).UTC(), Until: s.last.UTC(), Shortened: from.After(since)}, err
}

// dropsIn reads one repository's WAL. It begins at the last base backup that ended by since, or namesLead before since
// if that is later.
func (q Search) dropsIn(ctx context.Context, s inventory, since time.Time) (drops []Drop, err error) {
	from := s.archivedBefore(since.Add(-namesLead))
	for _, b := range s.consistentBases() {
		if !b.Ended.After(since) {
			from = max(from, b.Start.LSN)
		}
	}
	var finder wal.DropFinder
	if c, err := wal.ReadControl(q.DataDir); err == nil && c.SystemID == s.repo.System {
		finder.DataDir = q.DataDir
	} else if q.ReadCatalog != nil {
		finder.ReadCatalog = func(path string) []byte { return q.ReadCatalog(ctx, uint64(s.repo.System), path) }
	}
	var newest time.Time // of the commits so far
	wrongClock := false
	err = q.scan(ctx, s.wholeWAL(), from, func(r wal.Record) bool {
		d, found := finder.Read(r)
		at, commits := r.Commit()
		if !commits {
			return true
		}
		newest = later(newest, at)
		wrongClock = wrongClock || newest.Sub(at) > commitJitter
		if found && newest.After(since) {
			_, early := s.storedBeforeItsTime(r.Start, at)
			wrongClock = wrongClock || early
			drops = append(drops, newDrop(q.withUTF8Names(ctx, d), at, r.Start))
		}
		return true
	})
	// A time is easier to read, but under a wrong clock only the LSN is sure to precede the drop.
	for i, d := range drops {
		drops[i].Target = d.LSN
		if !wrongClock {
			drops[i].Target = RecoveryTarget{Time: d.At.Add(-time.Microsecond)}.String()
		}
	}
	return drops, err
}

// withUTF8Names converts the names of schemas and tables. That of a database is in no particular encoding.
func (q Search) withUTF8Names(ctx context.Context, d wal.Drop) wal.Drop {
	if q.ToUTF8 == nil {
		return d
	}
	for i, name := range d.Tables {
		d.Tables[i] = q.ToUTF8(ctx, name, d.Encoding)
	}
	for i, table := range d.Qualified {
		d.Qualified[i] = wal.Table{Schema: q.ToUTF8(ctx, table.Schema, d.Encoding), Name: q.ToUTF8(ctx, table.Name, d.Encoding)}
	}
	return d
}

func newDrop(d wal.Drop, at time.Time, commit cluster.LSN) Drop {
	return Drop{
		At: at.UTC(), LSN: commit.String(), Database: d.Database, DatabaseName: d.DatabaseName,
		Tables: append([]string{}, d.Tables...), Qualified: d.Qualified, Unnamed: d.Unnamed,
	}
}

// archivedBefore returns the end of the last segment that was stored before a time.
func (s inventory) archivedBefore(at time.Time) cluster.LSN {
	names, _ := walNames(slices.DeleteFunc(slices.Clone(s.folder("wal")), func(o bucket.Info) bool { return !o.Modified.Before(at) }))
	return s.lineage.endOf(names)
}
