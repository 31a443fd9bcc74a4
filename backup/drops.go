// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/wal"
)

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

// namesLead is how much earlier WAL is read. It has the names of tables, if it reaches back to a checkpoint.
const namesLead = time.Hour

// Drops returns the drops since a time that a restore can go back before, oldest first. After an error the list is
// incomplete.
func (q Search) Drops(ctx context.Context, since time.Time) (drops []Drop, err error) {
	all, err := Repositories(ctx, q.Bucket)
	for _, repo := range all {
		if q.Cluster != "" && !repo.writtenBy(q.Cluster) {
			continue
		}
		found, failed := q.dropsIn(ctx, repo, since)
		for _, d := range found {
			if len(all) > 1 {
				d.Target = repo.ID + "@" + d.Target
			}
			drops = append(drops, d)
		}
		err = errors.Join(err, failed)
	}
	slices.SortStableFunc(drops, func(a, b Drop) int { return a.At.Compare(b.At) })
	return drops, err
}

func (q Search) dropsIn(ctx context.Context, repo *Repository, since time.Time) (drops []Drop, err error) {
	s, err := repo.settledInventory(ctx)
	bases := s.consistentBases()
	if err != nil || len(bases) == 0 || s.last.Before(since.Add(-maxClockSkew)) {
		return nil, err
	}
	since = later(since, recoverableSince(s.names, s.lineage, bases, s.lineage.endOf(s.names)))
	from := s.archivedBefore(since.Add(-namesLead))
	for _, b := range bases {
		if !b.Ended.After(since) {
			from = max(from, b.Start.LSN)
		}
	}
	var finder wal.DropFinder
	if c, err := wal.ReadControl(q.DataDir); err == nil && c.SystemID == repo.System {
		finder.DataDir = q.DataDir
	} else if q.ReadCatalog != nil {
		finder.ReadCatalog = func(path string) []byte { return q.ReadCatalog(ctx, uint64(repo.System), path) }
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
			drops = append(drops, newDrop(d, at, r.Start))
		}
		return true
	})
	for i, d := range drops {
		if drops[i].Target = d.LSN; !wrongClock {
			drops[i].Target = RecoveryTarget{Time: d.At.Add(-time.Microsecond)}.String()
		}
	}
	return drops, err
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
