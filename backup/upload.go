// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"errors"
	"hash/maphash"
	"io"
	"sync/atomic"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/replication/basebackup"
)

// A base backup goes from the server to the bucket as a stream, without a copy on disk. Each tar archive, and then the
// manifest, passes through three stages: a tap checks its files and pages, zstd compresses it, and a splitWriter cuts
// the result into objects. uploader receives the calls of basebackup.Run, and fills in the backup's metadata.

var runBaseBackup = basebackup.Run // tests on a virtual clock replace it

// uploadBaseBackup runs BASE_BACKUP and verifies the result while it streams to the bucket.
func (repo *Repository) uploadBaseBackup(ctx context.Context, node string, from basebackup.Server, at time.Time, check *pageCheck, progress func(done, total int64)) (BaseBackup, error) {
	b := BaseBackup{ID: baseID(node, at), Node: node, Began: at.UTC(), Line: repo.Facts, Key: currentKey(repo.bucket)}
	t := repo.newUploader(ctx, &b, check, progress)
	var err error
	b.Start, b.End, b.Libraries, err = runBaseBackup(ctx, from, false, t)
	b.Stored = t.stored.Load()
	if err == nil && !t.files.done {
		err = errors.New("the server sent a base backup without a manifest")
	}
	return b, err
}

// uploader stores the output of BASE_BACKUP.
type uploader struct {
	ctx      context.Context
	repo     *Repository
	base     *BaseBackup
	progress func(done, total int64)
	estimate int64        // the server's estimate of the total size
	pages    *pageCheck   // nil: Postgres checks the pages itself
	files    streamCheck  // compares the files with the manifest
	stored   atomic.Int64 // compressed bytes
}

func (repo *Repository) newUploader(ctx context.Context, b *BaseBackup, pages *pageCheck, progress func(done, total int64)) *uploader {
	return &uploader{ctx: bucket.WithLongRetry(ctx), repo: repo, base: b, progress: progress, pages: pages, files: streamCheck{seed: maphash.MakeSeed()}}
}

func (t *uploader) Start(at cluster.Position) { t.base.Start = at }

func (t *uploader) Archive(a basebackup.Archive) (io.WriteCloser, error) {
	t.base.Archives = append(t.base.Archives, Archive{Name: a.Name, Path: a.Path})
	current := &t.base.Archives[len(t.base.Archives)-1]
	described, visit := *current, t.pages.visitor(*t.base)
	check := func(r io.Reader) error { return t.files.readArchive(described, r, visit) }
	return t.newFile(check, func() (string, int64) {
		current.Parts++
		return t.repo.tarKey(t.base.ID, current.Name, current.Parts-1), maxTarObjectSize
	})
}

func (t *uploader) Manifest() (io.WriteCloser, error) {
	return t.newFile(t.files.readManifest, func() (string, int64) { return t.repo.baseKey(t.base.ID, manifestFile), 1 << 62 })
}

func (t *uploader) Progress(bytes int64) {
	t.base.Bytes = bytes
	t.progress(bytes, t.estimate)
}

func (t *uploader) ChecksPages() bool { return t.pages != nil }

func (t *uploader) Estimate(bytes int64) { t.estimate = bytes }

// newFile returns the writer for one file. check reads all that is written, and next names each further object.
func (t *uploader) newFile(check func(io.Reader) error, next func() (key string, limit int64)) (io.WriteCloser, error) {
	s := &splitWriter{uploader: t, next: next}
	z, err := newParallelEncoder(s)
	if err != nil {
		return nil, err
	}
	return newTap(&compressedFile{z, s}, check), nil
}

// compressedFile compresses one file of a base backup into one or more objects.
type compressedFile struct {
	*zstd.Encoder
	to *splitWriter
}

func (f *compressedFile) Close() error { return errors.Join(f.Encoder.Close(), f.to.close()) }

// splitWriter writes one stream into objects of limited size.
type splitWriter struct {
	*uploader
	next      func() (key string, limit int64)
	pipe      *io.PipeWriter // to the Put of the current object; nil: the next Write begins one
	remaining int64          // bytes until that object ends; the last Write may exceed them
	done      chan error     // the result of that Put
}

func (s *splitWriter) Write(b []byte) (int, error) {
	if s.pipe == nil {
		key, limit := s.next()
		out, in := io.Pipe()
		s.pipe, s.remaining, s.done = in, limit, make(chan error, 1)
		go func() {
			err := s.repo.bucket.Put(s.ctx, key, out, bucket.Options{Private: true, Confirm: true})
			_ = out.CloseWithError(errors.Join(err, io.ErrClosedPipe)) // Write fails from now on
			s.done <- err
		}()
	}
	n, err := s.pipe.Write(b)
	s.stored.Add(int64(n))
	s.remaining -= int64(n)
	if err == nil && s.remaining <= 0 {
		err = s.close()
	}
	return n, err
}

func (s *splitWriter) close() error {
	if s.pipe == nil {
		return nil
	}
	_ = s.pipe.Close()
	s.pipe = nil
	return <-s.done
}
