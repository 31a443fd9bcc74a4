// SPDX-License-Identifier: Apache-2.0

package follow

import (
	"context"
	"errors"
	"fmt"
	"math"
	"path/filepath"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/backup"
	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/bytesize"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
)

// A standby cluster can follow another cluster through its backups alone, without any connection to it. A node then
// restores the newest base backup, and keeps downloading archived WAL into pg_wal, or into the spool that holds WAL
// back for a delay. It never writes to the bucket. The methods are documented at the interface source.
//
// A bucket may have several folders, or lines, each with the backups of one history. After a restore or an upgrade the
// source goes on in another, its successor, which a copy of the old one cannot follow.

const (
	// archiveInterval is how often a cluster archives its unfinished segment.
	archiveInterval = 10 * time.Second
	// rareInterval is for listings that seldom change, because stores charge for each.
	rareInterval  = time.Minute
	bucketTimeout = time.Minute
	// maxReadAhead bounds the WAL on disk that replay has not reached, unless it is delayed on purpose.
	maxReadAhead = 512 << 20
)

// archive is a source that consists of the backups of a pgquorum cluster.
type archive struct {
	opt    Options
	bucket bucket.Bucket
	line   string // which cluster's; empty: the only one

	repo   *backup.Repository
	mirror *backup.Mirror
	asked  time.Time // when the bucket was last listed
	failed error     // of that listing
	target string    // the directory that the mirror last wrote to

	successor  string    // the folder in which the source has gone on
	searched   time.Time // for it
	lastConfig sourceConfig
	configRead time.Time
}

func (a *archive) String() string { return a.bucket.String() }
func (a *archive) close()         {}

func (a *archive) ask(ctx context.Context, fresh bool) []answer {
	if fresh || time.Since(a.asked) >= archiveInterval {
		a.asked, a.failed = time.Now(), a.refresh(ctx, fresh)
	}
	out := answer{name: a.String(), err: a.failed}
	if out.err == nil {
		out.System = a.repo.System
		out.End, out.History = a.mirror.End()
		out.asOf = a.mirror.LastUpload()
	}
	if a.successor != "" {
		out.successor = fmt.Sprintf("the source's backups have gone on in the folder %s, as after a restore, takeover, recovery or upgrade, and this copy of %s lacks that. "+
			"To follow it, run pgquorum reinit --may-lose-commits for each node", a.successor, a.line)
	}
	return []answer{out}
}

func (a *archive) refresh(ctx context.Context, fresh bool) error {
	ctx, cancel := context.WithTimeout(ctx, bucketTimeout)
	defer cancel()
	if a.repo == nil {
		p, err := a.plan(ctx)
		if err != nil {
			return err
		}
		a.repo, a.line, a.mirror = p.Line, p.Line.ID, backup.NewMirror(p.Line)
	}
	if err := a.mirror.Refresh(ctx); err != nil || (!fresh && time.Since(a.searched) < rareInterval) {
		return err
	}
	// Another folder that was written side by side with this one is its successor only if it is ahead by the margin.
	margin := rareInterval
	if fresh {
		margin = 0
	}
	next, err := a.mirror.Successor(ctx, margin)
	if err == nil {
		a.successor, a.searched = next, time.Now()
	}
	return err
}

func (a *archive) config(ctx context.Context, _ int, fresh bool) (sourceConfig, error) {
	if !fresh && time.Since(a.configRead) < rareInterval {
		return a.lastConfig, nil
	}
	newest := &backup.RestorePlan{Line: a.repo} // without a time, no older version stands in for a damaged one
	v, damaged, err := newest.Config(ctx)
	if err != nil {
		return sourceConfig{}, err
	}
	store, older, err := newest.Store(ctx)
	if err != nil {
		return sourceConfig{}, err
	}
	c := sourceConfig{store: store, Whole: v != nil}
	if c.Whole {
		c.Values = v.Values
	}
	// A gap notes, if its condition holds, something of the source that this copy lacks.
	c.gap(!c.Whole, "settings: the backups have no current configuration, so settings and rules may be older than the data. "+strings.Join(damaged, "; "))
	c.gap(len(older) > 0, "store: it may be older than the data: "+strings.Join(older, "; "))
	c.gap(true, "other: backups have neither the source's replication slots, nor the settings in its containers' arguments or mounted files")
	a.lastConfig, a.configRead = c, time.Now()
	return c, nil
}

func (a *archive) plan(ctx context.Context) (*backup.RestorePlan, error) {
	p, err := backup.PlanRestore(ctx, a.bucket, backup.RecoveryTarget{Line: a.line, Partial: true})
	if err != nil {
		advice := strings.NewReplacer("PGQUORUM_RESTORE=<id>@<time> or <id>@latest", "PGQUORUM_FOLLOW=<id>@<address>", "PGQUORUM_RESTORE", "PGQUORUM_FOLLOW")
		return nil, fmt.Errorf("read the backups: %s", advice.Replace(err.Error()))
	}
	return p, nil
}

func (a *archive) check(context.Context, int) error {
	if image, _ := a.opt.Postgres.Majors(); image != a.repo.Postgres {
		return fmt.Errorf("%s has backups of Postgres %d, and this image has %d: use an image with %[2]d", a, a.repo.Postgres, image)
	}
	return nil
}

func (a *archive) clone(ctx context.Context, _ int, system cluster.SystemID, _ cluster.LSN, report func(done, total int64)) error {
	p, err := a.plan(ctx)
	if err != nil {
		return err
	}
	needed := p.Base.Bytes + cluster.CloneReserve
	if volume, err := fsinfo.SpaceAt(filepath.Dir(a.opt.DataDir)); err == nil && volume.Free < needed {
		return fmt.Errorf("the base backup needs %s of disk space, and %s are free: enlarge the volume", bytesize.Format(needed), bytesize.Format(volume.Free))
	}
	a.mirror.Rewind()
	// The copy includes the WAL of the backup's duration, without which it cannot become consistent.
	return a.opt.Postgres.CloneFrom(system, func(dir string, place backup.TablespaceMapper) error {
		if err := p.Extract(ctx, dir, place, func(done int64) { report(done, p.Base.Bytes) }); err != nil {
			return err
		}
		return a.copy(ctx, filepath.Join(dir, "pg_wal"), p.Base.Start.LSN, uint64(p.Base.End.LSN-p.Base.Start.LSN))
	})
}

func (a *archive) supply(ctx context.Context, _ int, from cluster.LSN, into *spool) (supply, error) {
	return supply{flows: true}, a.download(ctx, from, maxReadAhead, into)
}

// download fills the spool with all that there is, or else pg_wal with about so many bytes.
func (a *archive) download(ctx context.Context, from cluster.LSN, ahead uint64, into *spool) error {
	if into == nil {
		return a.copy(ctx, filepath.Join(a.opt.DataDir, "pg_wal"), from, ahead)
	}
	end, history := a.mirror.End()
	if err := into.follow(end.Timeline, history); err != nil {
		return err
	}
	err := a.copy(ctx, into.dir, into.snapshot().End, math.MaxUint64)
	return errors.Join(err, into.advance(a.mirror.Copied()))
}

func (a *archive) copy(ctx context.Context, dir string, from cluster.LSN, ahead uint64) error {
	if dir != a.target {
		a.mirror.Rewind()
		a.target = dir
	}
	err := a.mirror.Copy(ctx, dir, from, ahead)
	if errors.Is(err, backup.ErrWALGone) {
		return fmt.Errorf("%w. This copy is kept, and falls behind: to begin with the newest base backup, run pgquorum reinit", err)
	}
	return err
}
