// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"path"
	"slices"
	"time"
)

// A cluster's backups are a folder in the bucket, its repository. A restore, a forced recovery, a major upgrade or a
// takeover (an operator's command to start afresh) begins another, and nothing would ever delete the one left behind,
// its predecessor. This file does, once the successor is old enough (PROTOCOL 19.23).
//
// The danger is to delete the backups of another cluster. A copy of this one has the same name and identifiers, so a
// predecessor must also have fallen silent when its successor began.

// predecessorFile names a repository's predecessor, from just before that is deleted. Otherwise another one, such as that of a
// copy, would then be taken for it.
const predecessorFile = "predecessor.json"

// lastWrite returns when the repository's own cluster last wrote to it. A successor may write predecessorFile later.
func (l listing) lastWrite() time.Time {
	last := l.repo.Began
	for _, o := range l.objects {
		if o.Key != l.repo.key(predecessorFile) {
			last = later(last, o.Modified)
		}
	}
	return last
}

// possiblePredecessors returns the older repositories of the same cluster, or else those with the same data. named is the content of predecessorFile.
func possiblePredecessors(of *Repository, named string, all []*Repository) []*Repository {
	var own, sameData []*Repository
	for _, repo := range all {
		switch {
		case repo.ID == of.ID || repo.Cluster != of.Cluster || !repo.Began.Before(of.Began) || (named != "" && repo.ID != named):
		case repo.writtenBy(of.ID):
			own = append(own, repo)
		case repo.System == of.System:
			sameData = append(sameData, repo)
		}
	}
	if len(own) > 0 {
		return own
	}
	return sameData
}

// succession lists a repository and then its predecessors, newest first.
func (repo *Repository) succession(ctx context.Context) (line []listing, err error) {
	all, err := Repositories(ctx, repo.bucket)
	if err != nil {
		return nil, err
	}
	for candidates := []*Repository{repo}; len(candidates) > 0; {
		var last listing
		for _, c := range candidates {
			l, err := c.list(ctx, nil)
			if err != nil {
				return nil, err
			}
			if last.repo == nil || l.lastWrite().After(last.lastWrite()) {
				last = l
			}
		}
		// One that was still written after its supposed successor began is no predecessor, and ends the succession.
		if n := len(line); n > 0 && last.lastWrite().After(line[n-1].repo.Began.Add(maxClockSkew)) {
			break
		}
		named, err := last.repo.readToken(ctx, predecessorFile)
		if err != nil {
			return nil, err
		}
		line, candidates = append(line, last), possiblePredecessors(last.repo, named, all)
	}
	return line, nil
}

// countKept returns how much of a succession to keep. Only its end may go: each repository is the link to the one before it.
func countKept(now time.Time, r retention, line []listing) (kept int) {
	// Of the retention, window is that of point-in-time recovery, earlier that of predecessors, and months the number
	// of monthly backups.
	months := map[string]bool{}
	for i, l := range line {
		monthly := l.folder(monthlyFolder)
		// A predecessor stays while its successor is young, or while it has monthly backups that are still wanted: the
		// later repositories have too few, or no number is set.
		if i == 0 || now.Sub(line[i-1].repo.Began) <= max(r.earlier, r.window) || (len(monthly) > 0 && (r.months == 0 || len(months) < r.months)) {
			kept = i + 1
		}
		for _, o := range monthly {
			months[path.Base(o.Key)] = true
		}
	}
	return kept
}

// deletePredecessors returns the IDs of the expired repositories that it has deleted.
func (repo *Repository) deletePredecessors(ctx context.Context, now time.Time, r retention) (ids []string, err error) {
	line, err := repo.succession(ctx)
	if err != nil {
		return nil, err
	}
	for i, kept := len(line)-1, countKept(now, r, line); i >= kept; i-- {
		old, next := line[i].repo, line[i-1].repo
		if err := next.writeJSON(ctx, next.key(predecessorFile), old.ID, false); err != nil {
			return ids, err
		}
		if err := old.bucket.Delete(ctx, line[i].deletionOrder()...); err != nil {
			return ids, err
		}
		ids = append(ids, old.ID)
	}
	return ids, nil
}

// deletionOrder allows for an interruption. The descriptions of backups go before their files, so that no incomplete
// backup counts. The entry in the bucket's list of repositories goes after them, so that the next attempt finds the
// rest.
func (l listing) deletionOrder() (keys []string) {
	link := l.repo.key(predecessorFile)
	for _, o := range slices.Concat(l.folder(monthlyFolder), l.objects) { // backups/ sorts first
		if o.Key != link {
			keys = append(keys, o.Key)
		}
	}
	return append(keys, l.repo.indexKey(), link)
}
