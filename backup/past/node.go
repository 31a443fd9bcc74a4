// SPDX-License-Identifier: Apache-2.0

package past

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/api/status"
	"github.com/pgquorum/pgquorum/backup"
	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/poll"
	"github.com/pgquorum/pgquorum/internal/progress"
)

// The backups lag some seconds behind the primary, so a very recent recovery target may not be in them yet. If a node
// runs in this container, its status tells which cluster's backups are meant, and when they have caught up.

const (
	// patience covers the 15 s in which an idle Postgres flushes a restore point, and the 10 s in which that is archived.
	patience = 30 * time.Second
	// statusAge is more than the age of an idle primary's position in a status.
	statusAge = 3 * time.Second
)

// StatusFunc asks the node in this container.
type StatusFunc func(context.Context) (status.Doc, error)

// NewSearch returns a search that prefers the backups of the local node's cluster, if one runs and has backups.
func NewSearch(ctx context.Context, b bucket.Bucket, node StatusFunc, show func(string)) backup.Search {
	q := backup.Search{Bucket: b, Patience: patience, Steps: briefSteps(show)}
	if node == nil {
		return q
	}
	if d, err := node(ctx); err == nil {
		q.Cluster, q.Archived = d.Cluster, node.archived
	}
	return q
}

// briefSteps show amounts only for a step that takes a while.
func briefSteps(show func(string)) progress.Steps {
	steps := progress.Report(time.Now, show, slog.New(slog.DiscardHandler))
	return func(name string) progress.Count {
		count, began := steps.Begin(name), time.Now()
		return func(done, total int64) {
			if time.Since(began) > time.Second {
				count(done, total)
			}
		}
	}
}

// archived waits until the archive has what the primary had at the call.
func (node StatusFunc) archived(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	var wanted cluster.LSN
	fresh := time.Now().Add(statusAge)
	return poll.Until(ctx, 200*time.Millisecond, func() (bool, error) {
		d, err := node(ctx)
		i := slices.IndexFunc(d.Members, func(m status.Member) bool { return m.State == status.StateServing })
		if err != nil || i < 0 || d.Backups == nil {
			return false, cmp.Or(err, errors.New("no primary archives"))
		}
		if wanted == 0 && time.Now().After(fresh) {
			wanted, _ = cluster.ParseLSN(d.Members[i].LSN)
		}
		sent, _ := cluster.ParseLSN(d.Backups.ArchivedLSN)
		return wanted != 0 && sent >= wanted, nil
	}) == nil
}
