// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/bytesize"
)

// A project that has lost its volumes starts with an empty database, and everything about that new cluster is healthy. Only
// the bucket shows that there was another one before it: its forerunner (PROTOCOL 19.26). Each cluster has its
// own folder there, a repository. So for a week after initdb, the primary warns of older repositories under the same
// cluster name that have a base backup and are no longer written.

const (
	// forerunnerNotice is how long a new cluster reports its forerunner. After that, the fresh start counts as intended.
	forerunnerNotice = 7 * 24 * time.Hour
	// forerunnerSilence is longer than a running cluster, even an idle one, goes without a write to its repository.
	forerunnerSilence = time.Hour
	// forerunnerPause follows a search that has found none. A search lists the whole bucket, and requests cost money.
	forerunnerPause = 12 * time.Hour
)

// forerunner is the repository of an earlier cluster, from which its data can be restored.
type forerunner struct {
	id        string
	bytes     int64 // of its newest base backup
	lastWrite time.Time
}

// initializedAt returns when initdb made a database, which it records in the upper half of the system identifier.
func initializedAt(system cluster.SystemID) time.Time { return time.Unix(int64(system>>32), 0) }

// findForerunners returns those of a repository whose cluster has lately begun with a new database.
func findForerunners(ctx context.Context, own *Repository, now time.Time) ([]forerunner, error) {
	initialized := initializedAt(own.System)
	if now.Sub(initialized) > forerunnerNotice {
		return nil, nil
	}
	all, err := Repositories(ctx, own.bucket)
	if err != nil {
		return nil, err
	}
	precedesOwn := func(r *Repository) bool { return r.Began.Before(own.Began) }
	if slices.ContainsFunc(relatives(all, own), precedesOwn) { // its data was restored, recovered or upgraded
		return nil, nil
	}
	var found []forerunner
	var continued []*Repository // those whose data lives on in one of found
	for _, repo := range slices.Backward(all) {
		if repo.Cluster != own.Cluster || !repo.Began.Before(initialized) || slices.Contains(continued, repo) {
			continue
		}
		s, err := repo.loadInventory(ctx)
		if err != nil {
			return nil, err
		}
		written := s.lastWrite()
		stillRuns := written.After(own.Began) && now.Sub(written) < forerunnerSilence
		if stillRuns || len(s.bases) == 0 {
			continue
		}
		found = append(found, forerunner{id: repo.ID, bytes: s.bases[len(s.bases)-1].Bytes, lastWrite: later(s.last, repo.Began)})
		continued = append(continued, relatives(all, repo)...)
	}
	return found, nil
}

// forerunnerProblem names the largest, because the newest may be another empty one. Its code is empty if there is none.
func forerunnerProblem(found []forerunner) cluster.Problem {
	if len(found) == 0 {
		return cluster.Problem{}
	}
	largest := slices.MaxFunc(found, func(a, b forerunner) int { return cmp.Compare(a.bytes, b.bytes) })
	which := "an earlier one:"
	if len(found) > 1 {
		which = fmt.Sprintf("%d earlier ones, which pgquorum backups lists. The largest is", len(found))
	}
	text := fmt.Sprintf("this cluster has a new database, beside the backups of %s %s (%s, last written %s)",
		which, largest.id, bytesize.Format(largest.bytes), largest.lastWrite.UTC().Format(time.RFC3339))
	command := "pgquorum restore --at " + largest.id + "@latest"
	p := cluster.NewProblem("backup_earlier_cluster", cluster.SeverityWarning, text,
		"If no data is missing, do nothing: this warning ends after a week. To get the earlier data back in place of the present, run "+command)
	p.Command = command
	return p
}

// reportForerunners is part of each audit, the primary's regular listing of its backups. Another cluster's damaged
// repository must not fail that, so an error is only logged.
func (a *Archiver) reportForerunners(ctx context.Context, au *auditor) {
	if time.Since(au.noForerunnersAt) < forerunnerPause {
		return
	}
	found, err := findForerunners(ctx, au.repo, time.Now())
	if err != nil {
		a.Log.Warn("the backups of earlier clusters cannot be read", "err", err)
		return
	}
	if len(found) == 0 {
		au.noForerunnersAt = time.Now()
	}
	a.updateStatus(func(_ *cluster.Archive, t *problems) { t.forerunner = forerunnerProblem(found) })
}
