// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// A bucket may hold many repositories, one folder for each period in the life of a cluster. A restore, a major upgrade,
// a forced recovery and a takeover (an operator's command to start afresh) each begin another, and a copy of the
// cluster has its own. A user who names only a time means the one that was in use then.
//
// Nothing records that, so it is inferred from when each was written, from the cluster's ID, with which the folder's
// name begins, and from the system identifier of its data. In doubt several are left, and the user must name one.

// span is when a repository was written.
type span struct {
	*Repository
	last       time.Time        // when its last WAL was stored, or else when it began
	timeline   cluster.Timeline // its latest
	restorable bool             // it has a base backup, if only a damaged one
}

// narrowByTime leaves out the repositories that cannot be meant by a time, which is zero for the end (PROTOCOL 25.7). own is
// the ID of the cluster that asks, or empty.
func narrowByTime(ctx context.Context, all []*Repository, at time.Time, own string) ([]*Repository, error) {
	b := all[0].bucket
	if own != "" {
		if all = ancestry(all, at, own); len(all) == 0 {
			return nil, fmt.Errorf("%s has no backups of this cluster: to use another's, write its ID and @ before the target (pgquorum backups lists them)", b)
		}
	} else if slices.ContainsFunc(all, func(r *Repository) bool { return r.Cluster != all[0].Cluster }) {
		return all, nil // clusters with different names never replace each other
	}
	if len(all) == 1 {
		return all, nil
	}
	var spans []span
	for i, repo := range all {
		if i > 0 && !repo.existedAt(at) { // the oldest one says what the earliest target is
			continue
		}
		s, err := repo.loadInventory(ctx)
		if err != nil {
			return nil, err
		}
		spans = append(spans, span{repo, later(s.last, repo.Began), s.lineage.Timeline, len(s.bases)+len(s.folder(damagedFolder)) > 0})
	}
	return inForce(spans, at), nil
}

func (repo *Repository) existedAt(at time.Time) bool { return at.IsZero() || !repo.Began.After(at) }

// writtenBy reports whether the repository is that of a cluster. id may also be that of another repository.
func (repo *Repository) writtenBy(id string) bool {
	return strings.HasPrefix(repo.ID, fmt.Sprintf("%.8s-", id))
}

// ancestry returns a cluster's own repositories or, for a time before those, the ones with the data that it began with.
func ancestry(all []*Repository, at time.Time, id string) []*Repository {
	own := slices.DeleteFunc(slices.Clone(all), func(r *Repository) bool { return !r.writtenBy(id) })
	if len(own) == 0 || own[0].existedAt(at) {
		return own
	}
	return slices.DeleteFunc(slices.Clone(all), func(r *Repository) bool {
		return !slices.ContainsFunc(all, func(o *Repository) bool { return o.System == own[0].System && (o == r || r.writtenBy(o.ID)) })
	})
}

// inForce returns the repositories that no other had replaced at a time.
func inForce(spans []span, at time.Time) (left []*Repository) {
	var all []*Repository
	for _, s := range spans {
		all = append(all, s.Repository)
		replaced := func(by span) bool { return by.restorable && by.ID != s.ID && by.replaces(s, at) }
		if !slices.ContainsFunc(spans, replaced) {
			left = append(left, s.Repository)
		}
	}
	if len(left) == 0 {
		return all
	}
	return left
}

// replaces reports whether s had taken the place of old by a time, which is zero for the end.
func (s span) replaces(old span, at time.Time) bool {
	ended := func(s span) bool { return at.IsZero() || s.last.Before(at) }
	sameCluster := s.writtenBy(old.ID)
	switch {
	case sameCluster && s.System != old.System: // an upgrade or a restore; its rollback continues the older one on a higher timeline
		if s.Began.After(old.Began) {
			return !ended(s) || s.timeline > old.timeline
		}
		return ended(old) && s.timeline > old.timeline
	case at.IsZero() && !sameCluster, !ended(old): // the newer one may be a rehearsal, or a mistake
		return false
	}
	// old had fallen silent by that time. Either s began after that, or old was a short-lived copy of s.
	outlivedCopy := !ended(s) && s.System == old.System && s.Began.Before(old.Began)
	return s.Began.After(old.last) || outlivedCopy
}

// unsearchedFolders ends the error of a search with the other repositories that may hold its target, the newest first.
func unsearchedFolders(ctx context.Context, searched *Repository, m RecoveryTarget) string {
	all, _ := Repositories(ctx, searched.bucket) // the search's own error matters more
	var targets []string
	for _, repo := range slices.Backward(all) {
		m.Line = repo.ID
		if repo.ID != searched.ID && repo.existedAt(m.Time) {
			targets = append(targets, m.String())
		}
	}
	if len(targets) == 0 {
		return ""
	}
	return fmt.Sprintf(". Only the folder %s was searched: pgquorum backups lists what the others cover, and the target %s selects one",
		searched.ID, strings.Join(targets[:min(len(targets), 3)], " or "))
}
