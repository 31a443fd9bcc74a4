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

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// A standby cluster can follow its source through the source's backups, without any connection to it. Its nodes poll
// the repository, the source's folder in the bucket, and put the WAL into pg_wal. wal/ there has the complete segments.
// part/ has the one that the source is still writing, in pieces that are ranges of its bytes. That segment is written
// to pg_wal again whenever it has grown, padded with zeros, and only the added pieces are downloaded.

// Mirror copies a repository's WAL into the pg_wal of a standby, which finds it there. It only reads the bucket (PROTOCOL
// 23.3).
type Mirror struct {
	repo    *Repository
	lineage lineage       // the archive's newest timeline with its history, by which segments are named
	pieces  []bucket.Info // at the last Refresh
	last    uint64        // the newest segment in the archive
	next    uint64        // the first segment that pg_wal may not have whole
	held    int64         // how much of it pg_wal has
	current bool          // Copy has reached what Refresh last saw
	end     cluster.LSN   // of the WAL in the segment that was downloaded last
}

// NewMirror returns a Mirror that has yet to be refreshed.
func NewMirror(repo *Repository) *Mirror { return &Mirror{repo: repo} }

// Refresh looks for new WAL. While the timeline stays, that takes one short listing.
func (m *Mirror) Refresh(ctx context.Context) error {
	objects, err := m.repo.bucket.List(ctx, m.repo.key("part")+"/")
	if err != nil {
		return err
	}
	names, _ := walNames(objects)
	// The pieces show how far the archive reaches. Without any, or after a failover, it takes the whole listing.
	if len(names) == 0 || wal.HighestTimeline(names) != m.lineage.Timeline {
		s, err := m.repo.loadInventory(ctx)
		if err != nil {
			return err
		}
		// Without the history file of a later timeline, its WAL cannot be followed.
		if s.lostHistory != "" {
			return fmt.Errorf("%s lacks the object %s: check the bucket's lifecycle rules", m.repo.bucket, m.repo.walKey(s.lostHistory))
		}
		if s.lineage.Timeline != m.lineage.Timeline {
			m.Rewind()
			m.last, m.end = 0, 0
		}
		m.lineage, names = s.lineage, slices.Concat(s.names, s.partials)
	}
	last := max(m.lineage.segmentNo(m.lineage.endOf(names)), 1) - 1
	m.current = m.current && last <= m.last && slices.EqualFunc(objects, m.pieces, func(a, b bucket.Info) bool { return versionOf(a) == versionOf(b) })
	m.pieces, m.last = objects, max(m.last, last)
	return nil
}

// End returns about where the archive's WAL ends, and the history of that timeline.
func (m *Mirror) End() (cluster.Position, cluster.History) {
	return cluster.Position{Timeline: m.lineage.Timeline, LSN: max(m.end, m.lineage.segmentStart(m.last))}, m.lineage.Before
}

// Copied returns how far Copy has come. The last record may go on with zeros.
func (m *Mirror) Copied() cluster.LSN { return m.lineage.segmentStart(m.next) + cluster.LSN(m.held) }

// Rewind makes the next Copy begin again, for another data directory.
func (m *Mirror) Rewind() { m.next, m.held, m.current = 0, 0, false }

// Copy downloads the WAL from a position on, up to about so many bytes beyond it.
func (m *Mirror) Copy(ctx context.Context, dir string, from cluster.LSN, ahead uint64) error {
	if m.current {
		return nil
	}
	if err := wal.WriteLineage(dir, m.lineage.Timeline, m.lineage.Before); err != nil {
		return err
	}
	if n := m.lineage.segmentNo(from); n > m.next {
		m.next, m.held = n, 0
	}
	for ; ; m.next, m.held = m.next+1, 0 {
		if start := m.lineage.segmentStart(m.next); start > from && uint64(start-from) > ahead {
			return nil
		}
		whole, err := m.copySegment(ctx, dir)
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
func (m *Mirror) copySegment(ctx context.Context, dir string) (whole bool, err error) {
	name, temporary := m.lineage.segmentName(m.next), filepath.Join(dir, "pgquorum_download")
	d := m.repo.newDownload(m.lineage, name, temporary)
	if m.held > 0 && copyStart(filepath.Join(dir, name), temporary, m.held) == nil { // or all is downloaded again
		d.held = m.held
	}
	// A download is cut short at a missing or damaged piece. The WAL before that is still put in place.
	key, damage := d.run(ctx)
	if damage != nil && !isCutShort(damage) {
		return false, damage
	}
	whole, m.end = key == m.repo.walKey(name), m.lineage.segmentStart(m.next+1)
	file, err := os.Open(temporary)
	if err != nil {
		return false, err
	}
	defer file.Close()
	var used lastNonZero
	if !whole {
		_, err = io.Copy(&used, file)
		m.end = m.lineage.segmentStart(m.next) + cluster.LSN(used.end)
	}
	if err = errors.Join(err, file.Sync()); err != nil {
		return false, err
	}
	if damage != nil && d.held == 0 && wal.SegmentInUse(filepath.Join(dir, name), m.lineage.segmentStart(m.next)) {
		return false, damage // the file stays: an earlier process may have copied the WAL that the bucket has lost
	}
	if err := durable.Rename(temporary, filepath.Join(dir, name)); err != nil {
		return false, err
	}
	m.held = int64(used.end)
	return whole, damage
}

// copyStart copies the first bytes of a file.
func copyStart(from, to string, bytes int64) error {
	in, err := os.Open(from)
	if err != nil {
		return err
	}
	defer in.Close()
	out, err := os.OpenFile(to, os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	_, err = io.CopyN(out, in, bytes)
	return errors.Join(err, out.Close())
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
