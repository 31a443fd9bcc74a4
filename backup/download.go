// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"errors"
	"io"
	"os"

	"github.com/pgquorum/pgquorum/backup/bucket"
)

// A complete WAL segment is one object in the bucket. The segment that the primary is still writing is stored in
// pieces, each a range of its bytes, which are deleted once the complete object exists. Older releases, and a primary
// that may not delete, store one copy padded with zeros instead. Recovery needs a full-sized file in every case, and
// the primary may be replacing one form by another while this reads them (PROTOCOL 19.20).

// walDownload writes one WAL file to disk, from its complete object or else from its pieces.
type walDownload struct {
	repo *Repository
	name string
	to   string // the path
	size int64  // zero for a history file
	fork int64  // zeros replace the WAL from this offset on: it has the unacknowledged commits of a failed primary
	held int64  // so many bytes are at the path already
}

func (repo *Repository) newDownload(lin lineage, name, to string) walDownload {
	d := walDownload{repo: repo, name: name, to: to}
	if t, n, isSegment := lin.parseSegment(name); isSegment {
		d.size, d.fork = int64(lin.segmentSize), int64(lin.segmentSize)
		if at, left := lin.switchpointIn(t, n); left {
			d.fork = int64(at - lin.segmentStart(n))
		}
	}
	return d
}

// cutShortError means that a piece is missing or damaged. The file has the WAL before that piece.
type cutShortError struct{ *DamageError }

func (e cutShortError) Unwrap() error { return e.DamageError }

func isCutShort(err error) bool { return errors.As(err, new(cutShortError)) }

// run returns the key of the last object that it has read.
func (d walDownload) run(ctx context.Context) (key string, err error) {
	key, err = d.attempt(ctx)
	// The primary may have replaced a listed piece, and a directory listing may miss a new file and yet show the next one.
	if errors.Is(err, bucket.ErrNotFound) || isCutShort(err) {
		key, err = d.attempt(ctx)
	}
	if err != nil && !isCutShort(err) {
		_ = os.Remove(d.to) // its records must not be read
	}
	return key, err
}

func (d walDownload) attempt(ctx context.Context) (key string, err error) {
	key = d.repo.walKey(d.name)
	if err = d.copyObject(ctx, key); !errors.Is(err, bucket.ErrNotFound) {
		return key, err
	}
	if d.size == 0 {
		return key, errAbsent
	}
	objects, err := d.repo.listPieces(ctx, d.name)
	if err != nil {
		return key, err
	}
	// If the segment was completed meanwhile, the listing may lack any of its pieces.
	if err = d.copyObject(ctx, key); !errors.Is(err, bucket.ErrNotFound) {
		return key, err
	}
	all := d.repo.piecesAmong(d.name, objects)
	if len(all) == 0 {
		return key, errAbsent
	}
	key = d.repo.pieceKey(d.name, all[len(all)-1])
	if all[0] == paddedCopy {
		return key, d.copyObject(ctx, key)
	}
	return key, d.assemble(ctx, all)
}

func (d walDownload) read(ctx context.Context, key string, size int64, use func(io.Reader) error) error {
	r, info, err := d.repo.bucket.Get(ctx, key)
	if err != nil {
		return err
	}
	defer r.Close()
	return d.repo.readWAL(r, key, info.Sum, size, use)
}

// copyObject downloads an object that holds the whole file.
func (d walDownload) copyObject(ctx context.Context, key string) error {
	return d.read(ctx, key, d.size, func(r io.Reader) error {
		out, err := os.OpenFile(d.to, os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600)
		if err != nil {
			return err
		}
		if d.fork < d.size {
			r = zeroPadded(r, d.fork, d.size)
		}
		_, err = io.Copy(out, r)
		return errors.Join(err, out.Close())
	})
}

// assemble joins pieces, and pads them with zeros.
func (d walDownload) assemble(ctx context.Context, all pieces) error {
	out, err := os.OpenFile(d.to, os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	chain, _, hole := all.cover(d.held, d.fork)
	// Pieces may overlap, so piece i supplies only the bytes from starts[i] to starts[i+1]. The first good of them
	// arrive intact, and zeros replace everything after those.
	starts := []int64{d.held}
	for _, p := range chain {
		starts = append(starts, min(p.to, d.fork))
	}
	good, err := inBatches(len(chain), func(i int) error {
		p := chain[i]
		return d.read(ctx, d.repo.pieceKey(d.name, p), p.to-p.from, func(r io.Reader) error {
			_, err := io.Copy(io.Discard, io.LimitReader(r, starts[i]-p.from))
			if err == nil {
				_, err = io.Copy(io.NewOffsetWriter(out, starts[i]), io.LimitReader(r, starts[i+1]-starts[i]))
			}
			return err
		})
	})
	if err == nil && hole != (piece{}) {
		err = d.repo.newDamageError(d.repo.pieceKey(d.name, hole), "it is missing, although later WAL is there")
	}
	// Written, not sparse: Postgres recycles the file, and counts on its space.
	_, errPad := io.CopyN(io.NewOffsetWriter(out, starts[good]), zeroReader{}, d.size-starts[good])
	if err := errors.Join(errPad, out.Close()); err != nil {
		return err
	}
	if damage := asDamage(err); damage != nil && starts[good] > 0 {
		return cutShortError{damage}
	}
	return err
}
