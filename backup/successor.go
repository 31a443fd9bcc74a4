// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// A standby cluster may follow its source through one repository, a folder of the source's backups. After a restore or
// an upgrade, for example, the source goes on in another folder. The old one just falls silent, which looks like an
// idle source, so the standby would report no lag and could be promoted with outdated data. This file finds the other
// folder: every such change keeps either the cluster's ID or the system identifier.

// Successor returns the ID of a repository in which this one's data has been written to since, as after a restore, a
// takeover, a recovery or an upgrade; or "" (PROTOCOL 23.7). One that ran side by side with it must be ahead by margin.
func (m *Mirror) Successor(ctx context.Context, margin time.Duration) (string, error) {
	all, err := Repositories(ctx, m.repo.bucket)
	if err != nil {
		return "", err
	}
	related := relatives(all, m.repo)
	if len(related) == 1 {
		return "", nil
	}
	// A span is a repository with the time of its last WAL, and its latest timeline.
	var spans []span
	for _, repo := range related {
		names, last, err := repo.listFolder(ctx, "part")
		if err == nil && len(names) == 0 {
			names, last, err = repo.listFolder(ctx, "wal")
		}
		if err != nil {
			return "", err
		}
		spans = append(spans, span{Repository: repo, last: later(last, repo.Began), timeline: wal.HighestTimeline(names)})
	}
	return successor(spans[0], spans[1:], margin), nil
}

// relatives returns own, and then the repositories that are linked to it by their data or by their cluster.
func relatives(all []*Repository, own *Repository) []*Repository {
	found := []*Repository{own}
	for i := 0; i < len(found); i++ {
		for _, r := range all {
			if (r.System == found[i].System || r.writtenBy(found[i].ID)) && r.ID != own.ID && !slices.Contains(found, r) {
				found = append(found, r)
			}
		}
	}
	return found
}

// successor returns the one of others that was written last, if that was after own. Unless it began after own's last
// write, it must be ahead by margin.
func successor(own span, others []span, margin time.Duration) (id string) {
	newest := own.last
	for _, s := range others {
		// In a copied bucket, a predecessor's objects may be the newer ones.
		precedes := s.Began.Before(own.Began) && s.timeline <= own.timeline
		if !precedes && s.last.After(newest) && (s.Began.After(own.last) || s.last.Sub(own.last) > margin) {
			id, newest = s.ID, s.last
		}
	}
	return id
}

// LastUpload is when the newest WAL that Refresh has seen was stored, or zero.
func (m *Mirror) LastUpload() time.Time {
	_, last := walNames(m.pieces)
	return last
}
