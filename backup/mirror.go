// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/durable"
	"github.com/pgquorum/pgquorum/pgctl/wal"
)

// Mirror copies a repository's WAL into the pg_wal of a standby, which finds it there. It only reads the bucket (PROTOCOL
// 23.3).
type Mirror struct {
	repo     *Repository
	lineage  lineage
	partials []string  // at the last Refresh
	written  time.Time // of the newest of them
	last     uint64    // the newest segment in the archive
	next     uint64    // the first segment that pg_wal may not have whole
	current  bool      // Copy has reached what Refresh last saw
	end      cluster.LSN
}

// NewMirror returns a Mirror that has yet to be refreshed.
func NewMirror(repo *Repository) *Mirror { return &Mirror{repo: repo} }

// Refresh looks for new WAL. While the timeline stays, that takes one short listing.
func (m *Mirror) Refresh(ctx context.Context) error {
	partials, written, err := m.repo.listFolder(ctx, "part")
	if err != nil {
		return err
	}
	names := partials
	if len(partials) == 0 || wal.HighestTimeline(partials) != m.lineage.Timeline {
		s, err := m.repo.loadInventory(ctx)
		if err != nil {
			return err
		}
		if s.lostHistory != "" {
			return fmt.Errorf("%s lacks the object %s: check the bucket's lifecycle rules", m.repo.bucket, m.repo.walKey(s.lostHistory))
		}
		if s.lineage.Timeline != m.lineage.Timeline {
			m.next, m.last, m.end, m.current = 0, 0, 0, false
		}
		m.lineage, names = s.lineage, slices.Concat(s.names, s.partials)
	}
	last := max(m.lineage.segmentNo(m.lineage.endOf(names)), 1) - 1
	m.current = m.current && last <= m.last && written.Equal(m.written) && slices.Equal(partials, m.partials)
	m.partials, m.written, m.last = partials, written, max(m.last, last)
	return nil
}

// End returns about where the archive's WAL ends, and the history of that timeline.
func (m *Mirror) End() (cluster.Position, cluster.History) {
	return cluster.Position{Timeline: m.lineage.Timeline, LSN: max(m.end, m.lineage.segmentStart(m.last))}, m.lineage.Before
}

// Rewind makes the next Copy begin again, for another data directory.
func (m *Mirror) Rewind() { m.next, m.current = 0, false }

// Copy downloads the WAL from a position on, up to about so many bytes beyond it.
func (m *Mirror) Copy(ctx context.Context, dir string, from cluster.LSN, ahead uint64) error {
	if m.current {
		return nil
	}
	if err := m.writeHistory(dir); err != nil {
		return err
	}
	f := newFetcher(m.repo, m.lineage, dir)
	for m.next = max(m.next, m.lineage.segmentNo(from)); ; m.next++ {
		if start := m.lineage.segmentStart(m.next); start > from && uint64(start-from) > ahead {
			return nil
		}
		whole, err := m.copySegment(ctx, f, dir)
		switch {
		case errors.Is(err, errAbsent) && m.next < m.last, err == nil && !whole && m.next < m.last:
			return fmt.Errorf("%w: %s lacks %s", ErrWALGone, m.repo.bucket, m.repo.walKey(m.lineage.segmentName(m.next)))
		case err != nil && !errors.Is(err, errAbsent):
			return err
		case !whole:
			m.current = true
			return nil
		}
	}
}

// ErrWALGone means that the archive has later WAL, but not the segment that a standby needs next.
var ErrWALGone = errors.New("the WAL that this node needs next is gone")

// copySegment replaces the next segment in one step, because Postgres may be reading an earlier part of it.
func (m *Mirror) copySegment(ctx context.Context, f *fetcher, dir string) (whole bool, err error) {
	name, temporary := m.lineage.segmentName(m.next), filepath.Join(dir, "pgquorum_download")
	key, err := f.fetchOnce(ctx, name, temporary)
	if err != nil {
		return false, err
	}
	whole, m.end = key == m.repo.walKey(name), m.lineage.segmentStart(m.next+1)
	file, err := os.Open(temporary)
	if err != nil {
		return false, err
	}
	defer file.Close()
	if !whole {
		var used lastNonZero
		_, err = io.Copy(&used, file)
		m.end = m.lineage.segmentStart(m.next) + cluster.LSN(used.end)
	}
	if err = errors.Join(err, file.Sync()); err != nil {
		return false, err
	}
	return whole, durable.Rename(temporary, filepath.Join(dir, name))
}

// lastNonZero finds where the padding of a partial segment begins.
type lastNonZero struct{ read, end int }

func (z *lastNonZero) Write(b []byte) (int, error) {
	if n := len(bytes.TrimRight(b, "\x00")); n > 0 {
		z.end = z.read + n
	}
	z.read += len(b)
	return len(b), nil
}

// writeHistory writes the history files by which recovery finds the newest timeline.
func (m *Mirror) writeHistory(dir string) error {
	before, t := m.lineage.Before, m.lineage.Timeline
	for i := len(before) - 1; i >= 0; i-- {
		if h, err := wal.ReadHistory(dir, t); err != nil || wal.IsStub(h) {
			if err := durable.WriteFile(filepath.Join(dir, wal.HistoryName(t)), wal.FormatHistory(before[:i+1], "no recovery target specified")); err != nil {
				return err
			}
		}
		t = before[i].Timeline
	}
	return wal.WriteStubs(dir, t, m.lineage.Timeline)
}
