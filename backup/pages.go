// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/pages"
)

// damagedFolder has the metadata of base backups with damaged pages. Outside backups/, they count for nothing, in any
// release (PROTOCOL 24.7).
const damagedFolder = "damaged"

const (
	maxSuspects  = 64
	judgeTimeout = 30 * time.Minute // for a checkpoint on the primary, its replay, and a restartpoint
)

// errDamaged ends a base backup that is kept.
var errDamaged = errors.New("the base backup has damaged pages, so it is kept but does not count")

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
	a.updateStatus(func(out *cluster.Archive, _ *problems) { out.Inquiry, out.Doing = q, "examining invalid pages" })
	defer a.updateStatus(func(out *cluster.Archive, _ *problems) { out.Inquiry = nil })
	a.waitForState(ctx, judgeTimeout, func(s ClusterState) bool { return s.Judged.ID == q.ID })
	if s, _ := a.currentState(); s.Judged.ID == q.ID {
		return s.Judged.Pages, nil
	}
	return nil, fmt.Errorf("%s is invalid, and no checkpoint has shown whether that is damage", suspects[0])
}

// hasDamagedSince reports whether id is a base backup with damaged pages that is no older than b. IDs begin with the time.
func (l listing) hasDamagedSince(id string, b BaseBackup) bool {
	return id >= b.ID && l.has(l.repo.damagedKey(id))
}
