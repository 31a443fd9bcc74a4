// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgformat/pages"
)

// A base backup with a corrupt page must not replace the last sound one, but it is better than none. So its pages are
// checked during the upload (PROTOCOL 24.7):
//
//  1. A page that is invalid both in the copy and on disk is a suspect. PostgreSQL may be about to overwrite it.
//  2. PID 1 judges the suspects: one that is still invalid after a later checkpoint is damaged.
//  3. A backup with damage is kept, but its description, the JSON object that makes it count, goes to another folder.

// damagedFolder has the metadata of base backups with damaged pages. Outside backups/, no release takes them for
// clean ones (PROTOCOL 24.7).
const damagedFolder = "damaged"

const (
	maxSuspects  = 64               // after so many, the remaining files are not checked
	judgeTimeout = 30 * time.Minute // for a checkpoint on the primary, its replay, and a restartpoint
)

// errDamaged ends a base backup that is kept.
var errDamaged = errors.New("the base backup has damaged pages, so a restore uses it only if no clean one will do")

func (repo *Repository) damagedKey(id string) string { return repo.key(damagedFolder, id+".json") }

// pageCheck checks the pages of a base backup while it is uploaded. If it is nil, that was left to Postgres.
type pageCheck struct {
	dir      pages.Dir
	judge    func(context.Context, cluster.Pages) (cluster.Pages, error)
	suspects cluster.Pages
}

func (a *Archiver) newPageCheck() *pageCheck {
	dir, err := pages.Open(a.DataDir)
	if err != nil {
		a.Log.Info("only postgres checks the pages of this base backup", "reason", err.Error())
		return nil
	}
	return &pageCheck{dir: dir, judge: a.inquire}
}

func (c *pageCheck) visitor(b BaseBackup) tarVisitor {
	return func(a Archive, h *tar.Header, body io.Reader) error {
		if c == nil || body == nil || len(c.suspects) >= maxSuspects {
			return nil
		}
		invalid, err := c.dir.CheckCopy(a.pathOf(h), body, b.Start.LSN)
		c.suspects = append(c.suspects, invalid...)
		return err
	}
}

func (c *pageCheck) damage(ctx context.Context) (cluster.Pages, error) {
	if c == nil || len(c.suspects) == 0 {
		return nil, nil
	}
	damage, err := c.judge(ctx, c.suspects)
	if err != nil || len(damage) > 0 {
		return damage, err
	}
	if len(c.suspects) >= maxSuspects {
		err = fmt.Errorf("too many pages were invalid to check the rest, first %s", c.suspects[0])
	}
	return nil, err
}

// inquire has PID 1 judge invalid pages, which also tells it of the damage.
func (a *Archiver) inquire(ctx context.Context, suspects cluster.Pages) (cluster.Pages, error) {
	q := &cluster.PageInquiry{ID: time.Now().UnixNano(), Pages: suspects}
	// The question goes out in this process's status. The answer comes back as Judged, in the state that PID 1 sends.
	a.updateStatus(func(out *cluster.Archive, _ *problems) { out.Inquiry, out.Doing = q, "examining invalid pages" })
	defer a.updateStatus(func(out *cluster.Archive, _ *problems) { out.Inquiry = nil })
	a.waitForState(ctx, judgeTimeout, func(s ClusterState) bool { return s.Judged.ID == q.ID })
	if s, _ := a.currentState(); s.Judged.ID == q.ID {
		return s.Judged.Pages, nil
	}
	return nil, fmt.Errorf("%s is invalid, and no checkpoint has shown whether that is damage", suspects[0])
}

// addDamaged returns these base backups and those with damaged pages, oldest first. An operator may have copied the
// description of a damaged one to backups/.
func (l listing) addDamaged(ctx context.Context, bases []BaseBackup) ([]BaseBackup, error) {
	damaged, err := l.describedIn(ctx, damagedFolder)
	damaged = slices.DeleteFunc(damaged, func(b BaseBackup) bool { return includesBase(bases, b.ID) })
	return sortByAge(time.Now(), slices.Concat(bases, damaged)), err
}

func includesBase(bases []BaseBackup, id string) bool {
	return slices.ContainsFunc(bases, func(b BaseBackup) bool { return b.ID == id })
}

// noWorseThan reports whether every damaged page of b is damaged in the other backup too.
func (b BaseBackup) noWorseThan(other BaseBackup) bool {
	return !slices.ContainsFunc(b.Damage, func(p cluster.Page) bool { return !slices.ContainsFunc(other.Damage, p.Is) })
}

// isDescribed reports whether a base backup is complete, with or without damaged pages.
func (repo *Repository) isDescribed(ctx context.Context, id string) (bool, error) {
	if clean, err := repo.exists(ctx, repo.baseMetadataKey(id)); clean || err != nil {
		return clean, err
	}
	return repo.exists(ctx, repo.damagedKey(id))
}

// noCleanCopy reports, on the primary, whether every node that could take a base backup is damaged.
func (s ClusterState) noCleanCopy() bool {
	return s.Damaged && !slices.ContainsFunc(s.Standbys, func(c StandbyInfo) bool { return c.Streams && c.Archives && !c.Damaged })
}

// backupCandidates are the standbys whose damage, if any, does not keep them from taking a base backup.
func (s ClusterState) backupCandidates() []StandbyInfo {
	return slices.DeleteFunc(slices.Clone(s.Standbys), func(c StandbyInfo) bool { return c.Damaged && !s.noCleanCopy() })
}
