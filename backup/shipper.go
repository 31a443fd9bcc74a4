// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"path/filepath"
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// The shipper uploads the WAL in pg_wal, in place of PostgreSQL's archiver. It sends complete segments in order, and
// the flushed part of the current one every few seconds. A slot on every node retains what the archive lacks.
//
// A primary that was cloned or rewound lately may lack segments that the archive lacks too. It then publishes that
// range, and a standby's shipper sends it. If none can, the primary skips the range: a gap that a base backup ends is
// better than no archive from then on. An audit is the primary's regular listing of the bucket, which finds lost
// objects.

// shipper archives WAL for one cluster, timeline, role and folder. It starts by checking what the archive lacks, so
// nothing has to be handed over at a failover (PROTOCOL 19.3).
type shipper struct {
	repo    *Repository
	dir     string  // pg_wal
	lineage lineage // the timeline with its history, by which segments are named
	now     func() time.Time

	initialized  bool
	next         uint64    // the first segment that the archive lacks
	missingSince time.Time // since when this node is known to lack it too
	missing      lsnRange  // the range that both lack
	skipped      bool      // WAL was skipped: recovery past the gap needs a new base backup

	sent           cluster.LSN // all WAL before this is archived
	partialAt      time.Time   // when a partial segment was last uploaded
	resend, resent bool        // the partial segment may be lost; it was sent again, and no audit has followed
	awaited        cluster.LSN // a base backup waits for the WAL before this, so that is sent at once

	tail        tailWriter // uploads the partial segment in pieces, each with the bytes added since the last
	padded      bool       // an older release cannot read pieces, so one copy padded with zeros is overwritten instead
	undeletable bool       // the bucket forbids deleting, so pieces would pile up for good

	slowdown int            // how often the number of parallel uploads is halved, on a slow link
	config   configProgress // how far the cluster's configuration is archived, which goes along with the WAL
	store    storeProgress  // the same for its key-value store
}

// lsnRange is a range of WAL.
type lsnRange struct{ From, To cluster.LSN }

// partialInterval bounds the data loss (RPO) if all nodes are lost. Tests shorten it.
var partialInterval = 10 * time.Second

// missingTimeout is how long the standbys may take to archive a segment that the primary lacks.
const missingTimeout = 2 * time.Minute

// missingReportDelay is when that wait is reported as a problem.
const missingReportDelay = 10 * time.Second

// errRecycled means that Postgres recycled a segment while it was being read.
var errRecycled = errors.New("the WAL segment was recycled")

// errForeignWriter means that another cluster writes to this repository.
var errForeignWriter = errors.New("another cluster has written here: was a volume copied?")

// step archives the next segments, or the flushed part of one that is not complete at end. others are the start LSNs of the
// standbys' pg_wal, zero where not known. more reports whether to call again immediately.
func (s *shipper) step(ctx context.Context, end cluster.LSN, others ...cluster.LSN) (more bool, err error) {
	if !s.initialized {
		if err := s.initialize(ctx, end); err != nil {
			return false, err
		}
		s.initialized = true
	}
	if s.next >= s.lineage.segmentNo(end) {
		if err := s.archivePartial(ctx, end); err != nil {
			return false, err
		}
		return false, s.noteDeletion(s.tail.sweep(ctx, s.now()))
	}
	archived, err := s.archiveSegments(ctx, s.lineage.segmentNo(end))
	for range archived {
		s.advance()
	}
	switch {
	case !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, errRecycled):
		return true, err
	case archived > 0:
		return true, nil
	}
	return s.awaitStandbys(ctx, end, others)
}

// noteDeletion takes the result of deleting pieces. Backups work without that permission.
func (s *shipper) noteDeletion(err error) error {
	if errors.Is(err, errPiecesStay) {
		s.undeletable = true
		return nil
	}
	return err
}

// advance records that the next segment is archived.
func (s *shipper) advance() {
	s.next++
	s.missingSince, s.missing = time.Time{}, lsnRange{}
	s.sent = max(s.sent, s.lineage.segmentStart(s.next))
}

// initialize archives the timeline history file, before any WAL of the timeline. From it a restore learns where the
// earlier timelines end, and ignores what a failed primary wrote after that. It then finds the first segment that the
// archive lacks.
func (s *shipper) initialize(ctx context.Context, end cluster.LSN) error {
	if err := s.repo.archiveHistory(ctx, s.lineage); err != nil {
		return err
	}
	// Usually the archive is not far behind, so a few requests for the newest local segments save listing all of it.
	oldest := s.lineage.segmentNo(end)
	for ; oldest > 0; oldest-- {
		if !fsinfo.Resolves(filepath.Join(s.dir, s.lineage.segmentName(oldest-1))) {
			break
		}
		there, err := s.repo.exists(ctx, s.repo.walKey(s.lineage.segmentName(oldest-1)))
		if err != nil {
			return err
		}
		if there {
			s.next = oldest
			s.sent = s.lineage.segmentStart(oldest)
			return nil
		}
	}
	names, err := s.repo.listWAL(ctx)
	if err != nil {
		return err
	}
	s.next = oldest // if the archive has no WAL of this lineage
	for n := oldest; n > 0 && len(names) > 0; n-- {
		if _, found := slices.BinarySearch(names, s.lineage.segmentName(n-1)); found {
			s.next = n
			break
		}
	}
	s.sent = s.lineage.segmentStart(s.next)
	return nil
}

// archiveHistory uploads a timeline history file, unless it exists.
func (repo *Repository) archiveHistory(ctx context.Context, lin lineage) error {
	if len(lin.Before) == 0 {
		return nil
	}
	text := wal.FormatHistory(lin.Before, "pgquorum")
	return repo.putCompressed(ctx, repo.walKey(wal.HistoryName(lin.Timeline)), bytes.NewReader(text),
		bucket.Options{Once: true, Sum: checksum(text)})
}

// awaitStandbys handles a segment that this node lacks, as after a recent clone: it publishes the missing range for the
// standbys to archive. If none does, it skips to the first segment that any node has, and a new base backup must follow
// the gap.
func (s *shipper) awaitStandbys(ctx context.Context, end cluster.LSN, others []cluster.LSN) (more bool, err error) {
	there, err := s.repo.exists(ctx, s.repo.walKey(s.lineage.segmentName(s.next)))
	if err != nil {
		s.missingSince = time.Time{} // no node can reach the bucket, so restart the timeout
		return false, err
	}
	if there {
		s.advance()
		return true, nil
	}
	have := s.next
	for ; have < s.lineage.segmentNo(end); have++ {
		if fsinfo.Resolves(filepath.Join(s.dir, s.lineage.segmentName(have))) {
			break
		}
	}
	s.missing = lsnRange{s.lineage.segmentStart(s.next), s.lineage.segmentStart(have)}
	if s.missingSince.IsZero() {
		s.missingSince = s.now()
	}
	// Waiting helps only if the file is here after all, or a standby's pg_wal may begin early enough.
	mayArrive := have == s.next || slices.ContainsFunc(others,
		func(at cluster.LSN) bool { return s.lineage.segmentNo(at) <= s.next })
	if mayArrive && s.now().Sub(s.missingSince) < missingTimeout {
		return false, nil
	}
	for _, at := range others {
		if n := s.lineage.segmentNo(at); n > s.next {
			have = min(have, n)
		}
	}
	s.skipped, s.next = true, max(have, s.next+1)-1 // less one, because advance adds it
	s.advance()
	return true, nil
}

// stallReason names the missing segment that holds up the archive, or returns "".
func (s *shipper) stallReason() string {
	if s == nil || s.missingSince.IsZero() || s.now().Sub(s.missingSince) < missingReportDelay {
		return ""
	}
	return "the archive waits for WAL segment " + s.lineage.segmentName(s.next) + ", " +
		"which the primary does not have: unless a standby archives it, the archive will have a gap"
}

// shipForPrimary archives, on a standby, the segments that the primary lacks. end is the standby's flush LSN.
func (s *shipper) shipForPrimary(ctx context.Context, missing lsnRange, end cluster.LSN) (more bool, err error) {
	s.next = max(s.next, s.lineage.segmentNo(missing.From))
	if s.next >= s.lineage.segmentNo(min(missing.To, end)) {
		return false, nil
	}
	err = s.noteDeletion(s.repo.archiveSegment(ctx, s.dir, s.lineage.segmentName(s.next), nil))
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, errRecycled) {
		return false, nil
	}
	if err == nil {
		s.next++
	}
	return err == nil, err
}

// archivePartial uploads the current segment up to end.
func (s *shipper) archivePartial(ctx context.Context, end cluster.LSN) error {
	completesBackup := s.sent < s.awaited && s.awaited <= end
	if s.resend && s.sent == s.lineage.segmentStart(s.next) { // the complete segment has replaced it
		s.resend, s.resent = false, true
	}
	// New WAL is sent once in each partialInterval, unless a base backup waits for it or the stored part is lost.
	if end < s.sent || (!s.resend && (end == s.sent || (!completesBackup && s.now().Sub(s.partialAt) < partialInterval))) {
		return nil
	}
	if name := s.lineage.segmentName(s.next); s.tail.segment != name {
		s.tail = tailWriter{repo: s.repo, segment: name}
	}
	if s.resend {
		s.tail.forget()
	}
	if err := s.tail.upload(ctx, s.dir, int64(end-s.lineage.segmentStart(s.next)), s.padded || s.undeletable, s.now()); err != nil {
		return err
	}
	s.sent, s.partialAt = end, s.now()
	s.resend, s.resent = false, s.resend
	return nil
}
