// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/wal"
)

// Facts describe a line. They are written once, when its first WAL is sent.
type Facts struct {
	ID       string           `json:"id"`      // the folder of its objects
	Cluster  string           `json:"cluster"` // PGQUORUM_CLUSTER
	System   cluster.SystemID `json:"system,string"`
	Postgres int              `json:"postgres"` // major version
	Segment  uint32           `json:"segment"`  // bytes of WAL in a file
	Began    time.Time        `json:"began"`
}

// Line is the history of one cluster in a bucket. A cluster that was founded again, recovered by an operator or restored is another
// one, so that clusters never mix, even if they have the same bucket (PROTOCOL 19.2).
type Line struct {
	Facts
	bucket bucket.Bucket
}

// LineID is the folder of a cluster's line.
func LineID(clusterID string, postgres int) string {
	return fmt.Sprintf("%.8s-%d", clusterID, postgres)
}

const (
	linesFolder = "lines/"
	packed      = ".zst"
)

func (l *Line) key(parts ...string) string     { return path.Join(append([]string{l.ID}, parts...)...) }
func (l *Line) walKey(name string) string      { return l.key("wal", name+packed) }
func (l *Line) partKey(name string) string     { return l.key("part", name+packed) }
func (l *Line) baseKey(id, file string) string { return l.key("base", id, file+packed) }

// Lines are all in a bucket, the oldest first.
func Lines(ctx context.Context, b bucket.Bucket) ([]*Line, error) {
	list, err := b.List(ctx, linesFolder)
	if err != nil {
		return nil, err
	}
	var out []*Line
	for _, o := range list {
		l := &Line{bucket: b}
		if err := l.read(ctx, o.Key); err != nil {
			return nil, err
		}
		out = append(out, l)
	}
	slices.SortFunc(out, func(a, b *Line) int { return a.Began.Compare(b.Began) })
	return out, nil
}

// openLine finds or makes a line.
func openLine(ctx context.Context, b bucket.Bucket, f Facts) (*Line, error) {
	l := &Line{f, b}
	key := linesFolder + f.ID + ".json"
	err := l.writeJSON(ctx, key, f, true)
	if !errors.Is(err, bucket.ErrExists) {
		return l, err
	}
	if err := l.read(ctx, key); err != nil {
		return nil, err
	}
	if l.System != f.System { // an upgrade was undone, and done again: these are other data of the same version
		f.ID = fmt.Sprintf("%s-%08x", f.ID, uint32(f.System))
		return openLine(ctx, b, f)
	}
	return l, nil
}

// read gets the facts.
func (l *Line) read(ctx context.Context, key string) error {
	err := readJSON(ctx, l.bucket, key, &l.Facts)
	if err == nil && (l.ID == "" || l.Segment == 0) {
		err = damaged(l.bucket, key, errors.New("no cluster is described there"))
	}
	return err
}

func readJSON(ctx context.Context, b bucket.Bucket, key string, into any) error {
	r, _, err := b.Get(ctx, key)
	if err != nil {
		return err
	}
	text, err := io.ReadAll(r)
	if err = errors.Join(err, r.Close()); err != nil {
		return fmt.Errorf("read %s in %s: %w", key, b, err)
	}
	if err := json.Unmarshal(text, into); err != nil {
		return damaged(b, key, err)
	}
	return nil
}

// damaged is the error about a description. None is skipped: the files of a base backup without one would be deleted, and a restore
// might take another cluster for ours.
func damaged(b bucket.Bucket, key string, why error) error {
	return fmt.Errorf("the description %s in %s is damaged (%w): put it back if you have it, or see docs/backups.md#when-something-is-wrong", key, b, why)
}

// writeJSON stores a description; once: bucket.ErrExists if there is one.
func (l *Line) writeJSON(ctx context.Context, key string, v any, once bool) error {
	text, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return l.bucket.Put(ctx, key, bytes.NewReader(text), bucket.Options{Once: once, Size: int64(len(text))})
}

// has says whether an object is there.
func (l *Line) has(ctx context.Context, key string) (bool, error) {
	_, err := l.bucket.Head(ctx, key)
	if errors.Is(err, bucket.ErrNotFound) {
		return false, nil
	}
	return err == nil, err
}

// names lists the WAL files of the line, without the ending of their keys.
func (l *Line) names(ctx context.Context) ([]string, error) {
	names, _, err := l.files(ctx, "wal")
	return names, err
}

// files lists a folder of WAL, and says when the last file of it came.
func (l *Line) files(ctx context.Context, folder string) (names []string, last time.Time, err error) {
	list, err := l.bucket.List(ctx, l.key(folder)+"/")
	for _, o := range list {
		names = append(names, strings.TrimSuffix(path.Base(o.Key), packed))
		if o.Modified.After(last) && !strings.HasSuffix(o.Key, ".history"+packed) { // that has no commits
			last = o.Modified
		}
	}
	return names, last, err
}

// stock is what a line has for a restore.
type stock struct {
	of    lineage   // of the newest timeline
	bases []Base    // those that lead there
	names []string  // the complete files of WAL
	parts []string  // the unfinished ones
	last  time.Time // when the last of these came
}

func (l *Line) stock(ctx context.Context) (s stock, err error) {
	bases, err := l.Bases(ctx)
	if err != nil {
		return s, err
	}
	// A cluster may be sending. It sends a part after the files before it, so in this order none of those seems to be missing.
	var part time.Time
	if s.parts, part, err = l.files(ctx, "part"); err != nil {
		return s, err
	}
	if s.names, s.last, err = l.files(ctx, "wal"); err != nil {
		return s, err
	}
	if part.After(s.last) {
		s.last = part
	}
	if s.of, err = l.newest(ctx, s.names); err != nil {
		return s, err
	}
	s.bases = s.of.under(bases)
	return s, nil
}

// end is that of the last file, which may be unfinished.
func (s stock) end() cluster.LSN { return s.of.end(slices.Concat(s.names, s.parts)) }

// missing is the first file of WAL behind the newest base backup that is not there, although a later one is. It is empty if there is none.
// Postgres would take it for the end of the WAL.
func (s stock) missing() string {
	if len(s.bases) == 0 {
		return ""
	}
	end := s.of.number(s.end())
	at := gap(s.names, s.of, s.bases[len(s.bases)-1].Start.LSN, s.of.start(max(end, 1)-1)) // the last file may be unfinished
	if at == 0 {
		return ""
	}
	return s.of.name(s.of.number(at))
}

// pack returns what r has, compressed. Closing it ends the reading of r.
func pack(r io.Reader) io.ReadCloser {
	out, in := io.Pipe()
	go func() {
		z, err := newPacker(in)
		if err == nil {
			_, err = io.Copy(z, r)
			err = errors.Join(err, z.Close())
		}
		_ = in.CloseWithError(err)
	}()
	return out
}

// newPacker compresses with little memory: this process runs beside a database.
func newPacker(w io.Writer) (*zstd.Encoder, error) {
	return zstd.NewWriter(w, zstd.WithEncoderConcurrency(1), zstd.WithLowerEncoderMem(true), zstd.WithWindowSize(1<<20), zstd.WithEncoderLevel(zstd.SpeedFastest))
}

// unpacked is a compressed object, while it is read.
type unpacked struct {
	*zstd.Decoder
	from io.Closer
}

func (u unpacked) Close() error {
	u.Decoder.Close()
	return u.from.Close()
}

func unpack(r io.ReadCloser) (io.ReadCloser, error) {
	z, err := zstd.NewReader(r, zstd.WithDecoderConcurrency(1), zstd.WithDecoderLowmem(true))
	if err != nil {
		return nil, errors.Join(err, r.Close())
	}
	return unpacked{z, r}, nil
}

// get reads a compressed object.
func (l *Line) get(ctx context.Context, key string) (io.ReadCloser, error) {
	r, _, err := l.bucket.Get(ctx, key)
	if err != nil {
		return nil, err
	}
	return unpack(r)
}

// lineage is the history of a timeline, the timeline itself included, with the size of its WAL files.
type lineage struct {
	Timeline cluster.Timeline
	Before   cluster.History
	segment  uint64
}

// number of the file that has a byte.
func (h lineage) number(at cluster.LSN) uint64 { return uint64(at) / h.segment }

func (h lineage) start(n uint64) cluster.LSN { return cluster.LSN(n * h.segment) }

// under are the base backups from which this history can be reached. A failover that lost WAL may have left the others behind.
func (h lineage) under(bases []Base) (out []Base) {
	for _, b := range bases {
		if h.has(b.End) {
			out = append(out, b)
		}
	}
	return out
}

func (h lineage) has(p cluster.Position) bool {
	return p.Timeline == h.Timeline || slices.ContainsFunc(h.Before, func(e cluster.HistoryEntry) bool { return e.Timeline == p.Timeline && p.LSN <= e.Switch })
}

// name is that of the n-th file, as recovery looks for it: on the newest timeline that has begun by its end.
func (h lineage) name(n uint64) string {
	t := h.Timeline
	for i := len(h.Before) - 1; i >= 0 && h.number(h.Before[i].Switch) > n; i-- {
		t = h.Before[i].Timeline
	}
	return wal.SegmentName(t, h.start(n), uint32(h.segment))
}

// parse reads the name of a file. Histories have no number.
func (h lineage) parse(name string) (t cluster.Timeline, n uint64, ok bool) {
	return wal.ParseSegment(name, uint32(h.segment))
}

// left says where the history leaves a timeline, if that is in the n-th file. Recovery asks for this file if the next timeline has no WAL
// yet.
func (h lineage) left(t cluster.Timeline, n uint64) (at cluster.LSN, ok bool) {
	for _, e := range h.Before {
		if e.Timeline == t && h.number(e.Switch) == n {
			return e.Switch, true
		}
	}
	return 0, false
}

// padded is the n-th file up to a place, and zeros from there on, which recovery takes for the end of the WAL.
func (h lineage) padded(r io.Reader, n uint64, end cluster.LSN) io.Reader {
	return io.LimitReader(io.MultiReader(io.LimitReader(r, int64(end-h.start(n))), zeros{}), int64(h.segment))
}

type zeros struct{}

func (zeros) Read(b []byte) (int, error) {
	clear(b)
	return len(b), nil
}
