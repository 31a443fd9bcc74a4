// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
)

// Commits must reach the bucket within seconds, long before their WAL segment is full. So the unfinished segment is
// uploaded in pieces: objects that hold the bytes flushed since the last upload, and are named by their offsets. Where
// an older release must read it, or the bucket forbids deleting, one copy padded with zeros is overwritten instead.

// mergeEvery bounds the objects of a segment, which a trickle of writes takes days to fill. Every 64th piece includes the 63
// before it, every 4,096th the 4,095 before it, and so on. One request thus lists them all.
const mergeEvery = 64

// tailWriter uploads the unfinished segment (PROTOCOL 19.20). Its first piece begins at offset zero, so it relies on nothing
// that an earlier process has stored, perhaps with another key.
type tailWriter struct {
	repo    *Repository
	segment string
	ranged  bool // pieces may exist, and would hide a padded copy

	uploads int     // the number of pieces since the writer began, or last forgot them
	ends    []int64 // of the pieces that no later one includes

	merged   piece // it includes pieces that are not deleted yet
	mergedAt time.Time
}

// nextPiece returns what to upload to reach an offset, and how many of the earlier pieces that leaves in use.
func (w *tailWriter) nextPiece(to int64) (p piece, kept int) {
	kept = len(w.ends)
	// As with a carry in counting, each power of mergeEvery that divides this upload's number absorbs 63 pieces.
	for n := w.uploads + 1; n%mergeEvery == 0; n /= mergeEvery {
		kept -= mergeEvery - 1
	}
	if kept == 0 {
		return piece{0, to}, 0
	}
	return piece{w.ends[kept-1], to}, kept
}

// forget makes the next piece begin at offset zero.
func (w *tailWriter) forget() { w.uploads, w.ends = 0, nil }

// upload stores the segment in dir up to an offset, as a padded copy if that is wanted and still possible.
func (w *tailWriter) upload(ctx context.Context, dir string, to int64, padded bool, now time.Time) error {
	f, err := os.Open(filepath.Join(dir, w.segment))
	if err != nil {
		return err
	}
	defer f.Close()
	put := func(p piece, r io.Reader) error {
		return w.repo.putCompressed(ctx, w.repo.pieceKey(w.segment, p), r, bucket.Options{Private: true})
	}
	w.ranged = w.ranged || !padded
	if !w.ranged {
		return put(paddedCopy, zeroPadded(f, to, int64(w.repo.Segment)))
	}
	p, kept := w.nextPiece(to)
	if err := put(p, io.NewSectionReader(f, p.from, p.to-p.from)); err != nil {
		return err
	}
	if p.from == 0 || kept < len(w.ends) {
		w.merged, w.mergedAt = p, now
	}
	w.uploads, w.ends = w.uploads+1, append(w.ends[:kept], to)
	return nil
}

// sweep deletes the pieces that a later one includes. It lets some time pass first, because a listing is not atomic and could
// miss both. What it fails to delete goes when the segment is complete.
func (w *tailWriter) sweep(ctx context.Context, now time.Time) error {
	by := w.merged
	if by == (piece{}) || now.Sub(w.mergedAt) < partialInterval {
		return nil
	}
	w.merged = piece{}
	return w.repo.deletePieces(ctx, w.segment, func(p piece) bool {
		return p == paddedCopy || (p != by && by.from <= p.from && p.to <= by.to)
	})
}
