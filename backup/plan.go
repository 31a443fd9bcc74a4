// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/progress"
)

// Planning a restore takes two choices, both made from listings before any data is downloaded. The first is the
// repository: a bucket has one such folder for each cluster, and another after each restore or upgrade. Restoring the
// wrong one would look like a success, so in doubt the user must name it. The second is the newest base backup that
// ended before the target. Missing WAL is an error, since PostgreSQL would take it for the end.

// RestorePlan is the base backup and the WAL that lead to a recovery target.
type RestorePlan struct {
	Line    *Repository // the folder to restore from
	Base    BaseBackup
	Time    time.Time      // the target's time, which also selects the configuration; zero: the end of the archive
	Steps   progress.Steps // gets the progress of recovery; may be nil
	bases   []BaseBackup   // of the repository, oldest first
	lineage lineage        // the timeline to recover, with its history
	toEnd   bool           // recovery must reach the end of the archive
	end     cluster.LSN    // end of the last archived segment when the plan was made

	lastRecord cluster.LSN          // the start of the last record to replay, if a Search has found it
	spooled    map[string]*download // the segments that it has kept
}

// PlanRestore plans the restore of a recovery target from a bucket. If that is impossible, the error names what can be
// restored. An LSN, a restore point or a monthly backup needs a Search instead.
func PlanRestore(ctx context.Context, b bucket.Bucket, m RecoveryTarget) (*RestorePlan, error) {
	if m.LSN != 0 || m.Point != "" || m.Month != "" {
		return nil, fmt.Errorf("only a search of the WAL can find %s", m)
	}
	repo, err := chooseRepository(ctx, b, m, "")
	if err != nil {
		return nil, err
	}
	return repo.planRestore(ctx, m)
}

// ErrSeveralClusters matches the error for a target that has to name a repository, because several could be meant.
var ErrSeveralClusters = errors.New("several clusters could be meant")

// undecided is ErrSeveralClusters with a text of its own.
type undecided struct{ error }

func (undecided) Is(target error) bool { return target == ErrSeveralClusters }

// chooseRepository returns the repository that holds a target. own is the ID of the cluster that asks, or empty.
func chooseRepository(ctx context.Context, b bucket.Bucket, m RecoveryTarget, own string) (*Repository, error) {
	lines, err := Repositories(ctx, b)
	if err == nil && m.Line == "" && len(lines) > 0 {
		lines, err = narrowByTime(ctx, lines, m.Time, own)
	}
	if err != nil {
		return nil, err
	}
	var found, empty []*Repository
	var known, without []string
	for _, repo := range lines {
		if m.Line == "" { // an empty cluster started by mistake has no base backup yet
			has, err := repo.hasBaseBackup(ctx)
			if err != nil {
				return nil, err
			}
			if !has {
				empty = append(empty, repo)
				without = append(without, repo.describe())
				continue
			}
		}
		if m.Line == "" || repo.ID == m.Line {
			found = append(found, repo)
		}
		known = append(known, repo.describe())
	}
	switch {
	case len(lines) == 0:
		return nil, fmt.Errorf("there is no backup in %s", b)
	case len(found) == 0 && len(empty) > 0:
		return nil, fmt.Errorf("%s in %s has no complete base backup", empty[0].ID, b)
	case len(found) == 0:
		return nil, fmt.Errorf("%s has no backups of %s, but of %s", b, m.Line, strings.Join(known, ", "))
	case len(found) == 1 && slices.ContainsFunc(empty, func(repo *Repository) bool { return repo.Cluster != found[0].Cluster }):
		return nil, undecided{fmt.Errorf("%s is used by several clusters, and only %s has a complete base backup. "+
			"If that is yours, write %s@ before the value of PGQUORUM_RESTORE", b, known[0], found[0].ID)}
	case len(found) > 1:
		for _, text := range without {
			known = append(known, text+" without a base backup")
		}
		return nil, undecided{fmt.Errorf("%s has backups of several clusters: %s. Say which, "+
			"as in PGQUORUM_RESTORE=<id>@<time> or <id>@latest (pgquorum backups shows what each has)", b, strings.Join(known, ", "))}
	}
	return found[0], checkNoNewerCluster(ctx, found[0], empty, m)
}

// hasBaseBackup also counts one with damaged pages.
func (repo *Repository) hasBaseBackup(ctx context.Context) (bool, error) {
	if bases, err := repo.BaseBackups(ctx); err != nil || len(bases) > 0 {
		return err == nil, err
	}
	damaged, err := repo.bucket.List(ctx, repo.key(damagedFolder)+"/")
	return len(damaged) > 0, err
}

func (repo *Repository) describe() string {
	return fmt.Sprintf("%s (%s, Postgres %d, since %s)", repo.ID, repo.Cluster, repo.Postgres,
		repo.Began.Format(time.DateOnly))
}

// checkNoNewerCluster fails if a repository without a base backup may hold the intended data: it was created or written
// later than the restorable one, and before the target.
func checkNoNewerCluster(ctx context.Context, repo *Repository, empty []*Repository, m RecoveryTarget) error {
	if len(empty) == 0 {
		return nil
	}
	last, err := repo.LastWrite(ctx)
	if err != nil {
		return err
	}
	var newer []string
	for _, e := range empty {
		wrote, err := e.LastWrite(ctx)
		if err != nil {
			return err
		}
		if (e.Began.After(repo.Began) || wrote.After(last)) && (m.Time.IsZero() || e.Began.Before(m.Time)) {
			newer = append(newer, fmt.Sprintf("%s, last written %s", e.describe(), wrote.UTC().Format(time.RFC3339)))
		}
	}
	if len(newer) == 0 {
		return nil
	}
	return undecided{fmt.Errorf("%s has a newer cluster without a complete base backup, which cannot be restored: %s. "+
		"If its volumes still exist, start it and run pgquorum backup --wait. "+
		"If it was started by mistake, or to give up its data, restore %s, last written %s: "+
		"write %s@ before the value of PGQUORUM_RESTORE",
		repo.bucket, strings.Join(newer, "; "), repo.describe(), last.UTC().Format(time.RFC3339), repo.ID)}
}

// LastWrite returns when WAL was last archived, or else when the repository was created.
func (repo *Repository) LastWrite(ctx context.Context) (time.Time, error) {
	_, whole, errWhole := repo.listFolder(ctx, "wal")
	_, part, err := repo.listFolder(ctx, "part")
	return slices.MaxFunc([]time.Time{repo.Began, whole, part}, time.Time.Compare), errors.Join(errWhole, err)
}

func (repo *Repository) planRestore(ctx context.Context, m RecoveryTarget) (*RestorePlan, error) {
	s, err := repo.settledInventory(ctx)
	if err != nil {
		return nil, err
	}
	p, err := s.plan(ctx, m)
	if err == nil && m.Time.After(s.last.Add(maxClockSkew)) {
		err = fmt.Errorf("the backups of %s in %s end at %s, before %s: name an earlier time, or set PGQUORUM_RESTORE=latest",
			repo.ID, repo.bucket, s.last.UTC().Format(time.RFC3339), m.Time.Format(time.RFC3339))
	}
	return p, err
}

// settledInventory lists the repository, and does so again before it believes that WAL is missing.
func (repo *Repository) settledInventory(ctx context.Context) (inventory, error) {
	s, err := repo.loadInventory(ctx)
	if err == nil && s.firstMissing() != "" { // a directory listing may miss a new file and yet show the next one
		s, err = repo.loadInventory(ctx)
	}
	return s, err
}

// plan chooses the newest base backup that precedes a target. For a restore point, that is only a first guess.
func (s inventory) plan(ctx context.Context, m RecoveryTarget) (*RestorePlan, error) {
	repo := s.repo
	if err := repo.checkKeyFor(ctx, m.Time); err != nil {
		return nil, err
	}
	// A base backup is consistent only with the WAL that was written during it. m.Partial accepts a gap after that.
	at, bases := m.Time, s.consistentBases()
	if lost := s.missingObject(); len(bases) == 0 && lost != "" {
		return nil, fmt.Errorf("%s lacks the object %s, without which nothing can be restored: put it back if you have it", repo.bucket, lost)
	}
	if len(bases) == 0 {
		return nil, fmt.Errorf("%s in %s has no complete base backup", repo.ID, repo.bucket)
	}
	if name := s.firstMissing(); name != "" && m.isEnd() && !m.Partial {
		return nil, fmt.Errorf("%s lacks the object %s, so the commits after it cannot be restored: "+
			"put the object back if you have it, "+
			"or accept their loss with PGQUORUM_RESTORE=partial", repo.bucket, s.missingKey(name))
	}
	i := len(bases) - 1
	for ; (!at.IsZero() && !bases[i].Ended.Before(at)) || (m.LSN != 0 && bases[i].End.LSN > m.LSN); i-- {
		if i == 0 {
			return nil, fmt.Errorf("%s is before the first backup of %s in %s: the earliest recovery target is %s",
				m, repo.ID, repo.bucket, nextSecond(bases[0].Ended).Format(time.RFC3339))
		}
	}
	return &RestorePlan{Line: repo, Base: bases[i], Time: at, lineage: s.lineage, toEnd: m.isEnd() && !m.Partial,
		bases: bases, end: s.end()}, nil
}

// maxClockSkew is how far the clocks of a bucket and a node may differ; S3 servers refuse more. Within it, only
// recovery can tell whether a later commit exists.
const maxClockSkew = 15 * time.Minute

// nextSecond rounds the earliest target up, so that it can be restored exactly as printed.
func nextSecond(t time.Time) time.Time { return t.Add(time.Second).Truncate(time.Second) }
