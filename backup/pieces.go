// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"errors"
	"fmt"
	"math"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/pgquorum/pgquorum/backup/bucket"
)

// A WAL segment may take days to fill, and its commits must reach the bucket within seconds. Uploading it whole each
// time would send the same bytes again and again. So an unfinished segment is stored in pieces, whose keys name their
// offsets (PROTOCOL 19.20). Pieces may overlap: flushed WAL never changes. A segment without pieces may have a padded
// copy, one object filled up with zeros, which is all that releases up to 0.2.0 know.

// piece is a range of bytes in a segment.
type piece struct{ from, to int64 }

// paddedCopy stands for the object at partialKey. Its key does not tell where its WAL ends.
var paddedCopy = piece{0, math.MaxInt64}

func (repo *Repository) pieceKey(segment string, p piece) string {
	if p == paddedCopy {
		return repo.partialKey(segment)
	}
	return repo.partialKey(fmt.Sprintf("%s.%08X-%08X", segment, p.from, p.to))
}

// parsePieceKey is the inverse of pieceKey.
func (repo *Repository) parsePieceKey(key string) (segment string, p piece, ok bool) {
	segment, offsets, ranged := strings.Cut(strings.TrimSuffix(path.Base(key), zstdSuffix), ".")
	p = paddedCopy
	if ranged {
		from, to, _ := strings.Cut(offsets, "-")
		p.from, _ = strconv.ParseInt(from, 16, 64) // a malformed number gives another key
		p.to, _ = strconv.ParseInt(to, 16, 64)
	}
	return segment, p, repo.pieceKey(segment, p) == key && (!ranged || (p.from < p.to && p.to <= int64(repo.Segment)))
}

// pieces are those of one segment, sorted by their start.
type pieces []piece

// piecesAmong returns what some objects, sorted by key, hold of a segment.
func (repo *Repository) piecesAmong(segment string, objects []bucket.Info) (all pieces) {
	for _, o := range objects {
		if !strings.Contains(o.Key, segment) {
			continue
		}
		// The padded copy sorts last, and is older than any piece.
		if name, p, ok := repo.parsePieceKey(o.Key); ok && name == segment && (p != paddedCopy || len(all) == 0) {
			all = append(all, p)
		}
	}
	return all
}

func (repo *Repository) listPieces(ctx context.Context, segment string) ([]bucket.Info, error) {
	return repo.bucket.List(ctx, repo.key("part", segment))
}

// cover returns the fewest pieces that continue a segment from one offset towards another, and how far they reach. hole is
// the range that is missing there if later pieces exist, and otherwise zero.
func (all pieces) cover(from, to int64) (chain pieces, reached int64, hole piece) {
	for reached = from; len(all) > 0 && reached < to; {
		if all[0].from > reached {
			return chain, reached, piece{reached, all[0].from}
		}
		var best piece // of those that begin by reached, the one that goes furthest
		for ; len(all) > 0 && all[0].from <= reached; all = all[1:] {
			if all[0].to > best.to {
				best = all[0]
			}
		}
		if best.to > reached {
			chain, reached = append(chain, best), best.to
		}
	}
	return chain, reached, piece{}
}

// errPiecesStay means that the bucket forbids deleting. The upload that replaced the pieces has succeeded.
var errPiecesStay = errors.New("the replaced pieces may not be deleted")

// deletePieces deletes those of a segment that another object has replaced.
func (repo *Repository) deletePieces(ctx context.Context, segment string, replaced func(piece) bool) error {
	objects, err := repo.listPieces(ctx, segment)
	if err != nil {
		return err
	}
	objects = slices.DeleteFunc(objects, func(o bucket.Info) bool {
		_, p, ok := repo.parsePieceKey(o.Key)
		return !ok || !replaced(p)
	})
	_, err = inBatches(len(objects), func(i int) error { return repo.bucket.Delete(ctx, objects[i].Key) })
	if errors.Is(err, bucket.ErrForbidden) {
		return errPiecesStay
	}
	return err
}

// inBatches makes n requests, several at once. It returns the number and the error of the first that failed.
func inBatches(n int, request func(i int) error) (failed int, err error) {
	for first := 0; first < n; first += maxUploads {
		errs := make([]error, min(maxUploads, n-first))
		var all sync.WaitGroup
		for i := range errs {
			all.Go(func() { errs[i] = request(first + i) })
		}
		all.Wait()
		if i := slices.IndexFunc(errs, func(err error) bool { return err != nil }); i >= 0 {
			return first + i, errs[i]
		}
	}
	return n, nil
}
