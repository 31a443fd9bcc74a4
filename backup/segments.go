// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"errors"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
)

// This is how the shipper, which archives a node's WAL, uploads complete segments. One at a time would not keep up with
// a busy primary and a distant bucket, so several are sent at once. Each holds a turn, which keeps its object from
// appearing before the previous one. A complete segment replaces the pieces in which it was stored while it grew.

const (
	// A segment takes about eight round trips, so several are uploaded at once. Each needs memory.
	maxUploads     = 8
	maxUploadBytes = 64 << 20
	// batchTime is how long further uploads begin, before the shipper reports its progress. Each batch
	// loses half a second to its first and last round trips.
	batchTime = 15 * time.Second
	// Its last uploads should end within drainTime.
	drainTime = 3 * time.Second
)

// archiveSegments uploads the next segments before number end, and returns how many of them are archived. They appear in
// order, so that neither a restore nor the next primary ever finds a gap (PROTOCOL 19.3).
func (s *shipper) archiveSegments(ctx context.Context, end uint64) (archived int, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var running []chan error // the results of the uploads under way, oldest first
	var turn *bucket.Turn
	limit := max(1, min(maxUploads, int(maxUploadBytes/s.lineage.segmentSize))>>s.slowdown)
	began := time.Now()
	// Each round starts uploads up to the limit, and waits for the oldest. After an error the others are cancelled,
	// since their turn would never come.
	for n := s.next; ; running = running[1:] {
		for ; err == nil && n < end && len(running) < limit && (n == s.next || time.Since(began) < batchTime); n++ {
			turn = turn.Next()
			result, name, own := make(chan error, 1), s.lineage.segmentName(n), turn
			go func() { result <- s.repo.archiveSegment(ctx, s.dir, name, own) }()
			running = append(running, result)
		}
		if len(running) == 0 {
			s.slowdown = nextSlowdown(s.slowdown, time.Since(began))
			return archived, err
		}
		// It is no error if the bucket only forbids deleting the replaced pieces.
		switch result := s.noteDeletion(<-running[0]); {
		case err != nil: // cancelled
		case result != nil:
			err = result
			cancel()
		default:
			archived++
		}
	}
}

// nextSlowdown returns how often to halve the number of uploads, after a batch that took so long. On a slow link they
// only share the bandwidth, and those that wait for their turn would time out.
func nextSlowdown(halvings int, took time.Duration) int {
	switch {
	case took > batchTime+4*drainTime:
		return min(halvings+1, 3)
	case took < batchTime+drainTime:
		return max(halvings-1, 0)
	}
	return halvings
}

// archiveSegment uploads a complete segment and deletes its pieces. turn may be nil.
func (repo *Repository) archiveSegment(ctx context.Context, dir, name string, turn *bucket.Turn) error {
	path := filepath.Join(dir, name)
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	sum := crc32.New(castagnoli) // it goes into a header of the upload, so the file is read twice
	if _, err := io.Copy(sum, f); err != nil {
		return err
	}
	if _, err := f.Seek(0, io.SeekStart); err != nil {
		return err
	}
	err = repo.putCompressed(ctx, repo.walKey(name), segmentReader{f, path},
		bucket.Options{Once: true, Sum: hexSum(sum.Sum32()), Private: true, Turn: turn})
	if err == nil {
		err = turn.Wait(ctx) // it has not waited if the object was there
	}
	if err != nil {
		return err
	}
	turn.Done()
	return repo.deletePieces(ctx, name, func(piece) bool { return true })
}

// segmentReader reads a segment, and fails at EOF if Postgres has renamed the file meanwhile: a recycled segment may
// have been overwritten.
type segmentReader struct {
	*os.File
	path string
}

func (k segmentReader) Read(b []byte) (int, error) {
	n, err := k.File.Read(b)
	if !errors.Is(err, io.EOF) {
		return n, err
	}
	mine, errMine := k.Stat()
	now, errNow := os.Stat(k.path)
	if errMine != nil || errNow != nil || !os.SameFile(mine, now) {
		return n, errRecycled
	}
	return n, io.EOF
}

// WriteTo hides the file's own WriteTo, which would bypass Read.
func (k segmentReader) WriteTo(w io.Writer) (int64, error) { return io.Copy(w, struct{ io.Reader }{k}) }
