// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/basebackup"
)

// Base describes a base backup. It is written last, after the copy was read back: without it there is no backup (PROTOCOL 19.5).
type Base struct {
	ID       string           `json:"id"`   // when it began, and the node that made it
	Node     string           `json:"node"` // that made it
	Began    time.Time        `json:"began"`
	Ended    time.Time        `json:"ended"`
	Start    cluster.Position `json:"start"` // the WAL from here to End belongs to it
	End      cluster.Position `json:"end"`
	Archives []Archive        `json:"archives"`
	Bytes    int64            `json:"bytes"`  // of the data
	Stored   int64            `json:"stored"` // in the bucket

	Libraries string `json:"libraries,omitempty"` // shared_preload_libraries: a restore may need them
}

// Archive is one tar file of a base backup: the data directory, or one tablespace.
type Archive struct {
	Name  string `json:"name"`           // base.tar, 16385.tar
	Path  string `json:"path,omitempty"` // where the tablespace was
	Parts int    `json:"parts"`          // its objects: Name.000 and so on
}

const (
	partBytes    = 1 << 30 // of one object of an archive
	manifestFile = "backup_manifest"
)

func (l *Line) tarKey(base, name string, part int) string {
	return l.key("base", base, fmt.Sprintf("%s%s.%03d", name, packed, part))
}

func (l *Line) baseFile(id string) string { return l.key("backups", id+".json") }

// Bases are the base backups of a line, the oldest first.
func (l *Line) Bases(ctx context.Context) ([]Base, error) {
	list, err := l.bucket.List(ctx, l.key("backups")+"/")
	if err != nil {
		return nil, err
	}
	var out []Base
	for _, o := range list {
		var b Base
		if err := readJSON(ctx, l.bucket, o.Key, &b); err != nil {
			return nil, err
		}
		out = append(out, b)
	}
	return byAge(time.Now(), out), nil
}

// byAge puts the oldest first. Those that a wrong clock has dated ahead come before all: otherwise one would be the newest until that day.
func byAge(now time.Time, bases []Base) []Base {
	slices.SortFunc(bases, func(a, b Base) int { return a.Began.Compare(b.Began) })
	if i := slices.IndexFunc(bases, func(b Base) bool { return b.ahead(now) }); i > 0 {
		return slices.Concat(bases[i:], bases[:i])
	}
	return bases
}

func (b Base) ahead(now time.Time) bool { return b.Began.After(now.Add(clockError)) }

func baseID(node string, at time.Time) string {
	return at.UTC().Format("20060102T150405Z") + "-" + strings.ToLower(node)
}

// copyBase has Postgres send its data, and stores them as they come.
func (l *Line) copyBase(ctx context.Context, node string, from basebackup.Server, at time.Time, progress func(bytes int64)) (Base, error) {
	b := Base{ID: baseID(node, at), Node: node, Began: at.UTC()}
	t := &taker{ctx: bucket.Patient(ctx), line: l, base: &b, progress: progress}
	var err error
	b.Start, b.End, b.Libraries, err = basebackup.Run(ctx, from, false, t)
	b.Stored = t.stored.Load()
	return b, err
}

// taker stores what Postgres sends.
type taker struct {
	ctx      context.Context
	line     *Line
	base     *Base
	progress func(int64)
	stored   atomic.Int64
}

func (t *taker) Archive(a basebackup.Archive) (io.WriteCloser, error) {
	t.base.Archives = append(t.base.Archives, Archive{Name: a.Name, Path: a.Path})
	made := &t.base.Archives[len(t.base.Archives)-1]
	return t.file(func() (string, int64) {
		made.Parts++
		return t.line.tarKey(t.base.ID, made.Name, made.Parts-1), partBytes
	})
}

func (t *taker) Manifest() (io.WriteCloser, error) {
	return t.file(func() (string, int64) { return t.line.baseKey(t.base.ID, manifestFile), 1 << 62 })
}

func (t *taker) Progress(bytes int64) {
	t.base.Bytes = bytes
	t.progress(bytes)
}

func (t *taker) file(next func() (key string, most int64)) (io.WriteCloser, error) {
	s := &split{taker: t, next: next}
	z, err := newPacker(s)
	return &packedFile{z, s}, err
}

// packedFile compresses into objects.
type packedFile struct {
	*zstd.Encoder
	to *split
}

func (f *packedFile) Close() error { return errors.Join(f.Encoder.Close(), f.to.close()) }

// split writes one stream into objects of a limited size.
type split struct {
	*taker
	next func() (key string, most int64)
	in   *io.PipeWriter
	left int64
	done chan error
}

func (s *split) Write(b []byte) (int, error) {
	if s.in == nil {
		key, most := s.next()
		out, in := io.Pipe()
		s.in, s.left, s.done = in, most, make(chan error, 1)
		go func() {
			err := s.line.bucket.Put(s.ctx, key, out, bucket.Options{})
			_ = out.CloseWithError(errors.Join(err, io.ErrClosedPipe)) // Write fails from now on
			s.done <- err
		}()
	}
	n, err := s.in.Write(b)
	s.stored.Add(int64(n))
	if s.left -= int64(n); err == nil && s.left <= 0 {
		err = s.close()
	}
	return n, err
}

func (s *split) close() error {
	if s.in == nil {
		return nil
	}
	_ = s.in.Close()
	s.in = nil
	return <-s.done
}
