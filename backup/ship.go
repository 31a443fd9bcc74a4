// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/wal"
)

// shipper sends the WAL of one reign. It is made anew for each, and asks the archive what it lacks: so nothing has to be handed over
// when the primary changes (PROTOCOL 19.3).
type shipper struct {
	line *Line
	dir  string // pg_wal
	of   lineage
	now  func() time.Time

	known   bool
	next    uint64    // the first file that the archive lacks
	missing time.Time // since when this node lacks it too
	lacks   span      // and how much more it lacks
	hole    bool      // WAL was given up: without another base backup, moments cannot be restored

	sent   cluster.LSN // the archive has everything before this
	partAt time.Time   // when an unfinished file was sent last
}

// span is a piece of the WAL.
type span struct{ From, To cluster.LSN }

// partEvery bounds what is lost with all nodes. Tests that wait for it have less.
var partEvery = 10 * time.Second

// missingLimit is how long the other nodes may take to send what this one has not.
const missingLimit = 2 * time.Minute

// missingTold is when an operator is told of that wait.
const missingTold = 10 * time.Second

// errRecycled means that Postgres has used a file of WAL again while it was read.
var errRecycled = errors.New("postgres does not keep this file any more")

// errOther means that somebody else writes to this line.
var errOther = errors.New("another cluster has written here: was a volume copied?")

// step sends one file, if one is complete up to end. others say where the WAL of the other nodes begins, or zero if one has not told.
// more: there may be another one.
func (s *shipper) step(ctx context.Context, end cluster.LSN, others ...cluster.LSN) (more bool, err error) {
	if !s.known {
		if err := s.begin(ctx, end); err != nil {
			return false, err
		}
		s.known = true
	}
	if s.next >= s.of.number(end) {
		return false, s.sendPart(ctx, end)
	}
	err = s.line.sendFile(ctx, s.dir, s.of.name(s.next))
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, errRecycled) {
		return s.askOthers(ctx, end, others)
	}
	if err == nil {
		s.done()
	}
	return true, err
}

// done notes that the archive has the next file.
func (s *shipper) done() {
	s.next++
	s.missing, s.lacks = time.Time{}, span{}
	s.sent = max(s.sent, s.of.start(s.next))
}

// begin sends the history of the timeline, before any of its WAL. With it, a restore knows where the timelines before have ended, and
// does not take what a dead primary wrote behind that. Then it finds out what the archive has.
func (s *shipper) begin(ctx context.Context, end cluster.LSN) error {
	if err := s.line.sendHistory(ctx, s.of); err != nil {
		return err
	}
	// Mostly the archive is not far behind.
	oldest := s.of.number(end)
	for ; oldest > 0; oldest-- {
		if _, err := os.Stat(filepath.Join(s.dir, s.of.name(oldest-1))); err != nil {
			break
		}
		there, err := s.line.has(ctx, s.line.walKey(s.of.name(oldest-1)))
		if err != nil {
			return err
		}
		if there {
			s.next = oldest
			s.sent = s.of.start(oldest)
			return nil
		}
	}
	names, err := s.line.names(ctx)
	if err != nil {
		return err
	}
	s.next = oldest // there is no WAL in the archive at all, or none of this history
	for n := oldest; n > 0 && len(names) > 0; n-- {
		if _, found := slices.BinarySearch(names, s.of.name(n-1)); found {
			s.next = n
			break
		}
	}
	s.sent = s.of.start(s.next)
	return nil
}

// sendHistory sends the history of a timeline, unless it is there.
func (l *Line) sendHistory(ctx context.Context, of lineage) error {
	if len(of.Before) == 0 {
		return nil
	}
	text := wal.FormatHistory(of.Before, "pgquorum")
	return l.put(ctx, l.walKey(wal.HistoryName(of.Timeline)), bytes.NewReader(text), bucket.Options{Once: true, Sum: sumOf(text)})
}

// askOthers says what this node has not, which happens when its data are a young copy: then another node sends it. If none does, this
// WAL is lost, and a new base backup has to begin behind it. The first that anybody has is next then.
func (s *shipper) askOthers(ctx context.Context, end cluster.LSN, others []cluster.LSN) (more bool, err error) {
	there, err := s.line.has(ctx, s.line.walKey(s.of.name(s.next)))
	if err != nil {
		s.missing = time.Time{} // nobody can send anything
		return false, err
	}
	if there {
		s.done()
		return true, nil
	}
	have := s.next
	for ; have < s.of.number(end); have++ {
		if _, err := os.Stat(filepath.Join(s.dir, s.of.name(have))); err == nil {
			break
		}
	}
	s.lacks = span{s.of.start(s.next), s.of.start(have)}
	if s.missing.IsZero() {
		s.missing = s.now()
	}
	hope := have == s.next || slices.ContainsFunc(others, func(at cluster.LSN) bool { return s.of.number(at) <= s.next })
	if hope && s.now().Sub(s.missing) < missingLimit {
		return false, nil
	}
	for _, at := range others {
		if n := s.of.number(at); n > s.next {
			have = min(have, n)
		}
	}
	s.hole, s.next = true, max(have, s.next+1)-1
	s.done()
	return true, nil
}

// waiting says for which file the archive has stood still; empty: it has not.
func (s *shipper) waiting() string {
	if s == nil || s.missing.IsZero() || s.now().Sub(s.missing) < missingTold {
		return ""
	}
	return "the archive waits for the WAL file " + s.of.name(s.next) + ", which the primary does not have: unless another node sends it, it is given up"
}

// help sends what the primary has not, as far as this standby has it. end is where its own WAL ends.
func (s *shipper) help(ctx context.Context, lacks span, end cluster.LSN) (more bool, err error) {
	s.next = max(s.next, s.of.number(lacks.From))
	if s.next >= s.of.number(min(lacks.To, end)) {
		return false, nil
	}
	err = s.line.sendFile(ctx, s.dir, s.of.name(s.next))
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, errRecycled) {
		return false, nil
	}
	if err == nil {
		s.next++
	}
	return err == nil, err
}

// sendPart sends the file that Postgres writes now, up to end.
func (s *shipper) sendPart(ctx context.Context, end cluster.LSN) error {
	if end <= s.sent || s.now().Sub(s.partAt) < partEvery {
		return nil
	}
	name := s.of.name(s.next)
	f, err := os.Open(filepath.Join(s.dir, name))
	if err != nil {
		return err
	}
	defer f.Close()
	if err := s.line.put(ctx, s.line.partKey(name), s.of.padded(f, s.next, end), bucket.Options{}); err != nil {
		return err
	}
	s.sent, s.partAt = end, s.now()
	return nil
}

// put compresses and stores an object. One that is there already has to be the same.
func (l *Line) put(ctx context.Context, key string, r io.Reader, o bucket.Options) error {
	small := pack(r)
	defer small.Close()
	err := l.bucket.Put(ctx, key, small, o)
	if !errors.Is(err, bucket.ErrExists) {
		return err
	}
	have, err := l.bucket.Head(ctx, key)
	if err == nil && have.Sum == "" { // a copy of a bucket may have no sums
		have.Sum, err = l.sumOfObject(ctx, key)
	}
	if err == nil && have.Sum != o.Sum {
		err = fmt.Errorf("%s in %s: %w", key, l.bucket, errOther)
	}
	return err
}

func (l *Line) sumOfObject(ctx context.Context, key string) (string, error) {
	r, _, err := l.bucket.Get(ctx, key)
	if err != nil {
		return "", err
	}
	defer r.Close()
	crc := crc32.New(castagnoli)
	err = l.readWAL(r, key, "", 0, func(text io.Reader) error {
		_, err := io.Copy(crc, text)
		return err
	})
	return hexSum(crc.Sum32()), err
}

// sendFile stores a complete file of WAL.
func (l *Line) sendFile(ctx context.Context, dir, name string) error {
	path := filepath.Join(dir, name)
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	sum := crc32.New(castagnoli)
	if _, err := io.Copy(sum, f); err != nil {
		return err
	}
	if _, err := f.Seek(0, io.SeekStart); err != nil {
		return err
	}
	err = l.put(ctx, l.walKey(name), kept{f, path}, bucket.Options{Once: true, Sum: hexSum(sum.Sum32())})
	if err == nil {
		err = l.bucket.Delete(ctx, l.partKey(name))
		if errors.Is(err, bucket.ErrForbidden) {
			err = nil
		}
	}
	return err
}

// kept reads a file of WAL, and fails at its end if Postgres has given it another name meanwhile: then its content may be another
// too.
type kept struct {
	*os.File
	path string
}

func (k kept) Read(b []byte) (int, error) {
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

// WriteTo of the file would go around Read.
func (k kept) WriteTo(w io.Writer) (int64, error) { return io.Copy(w, struct{ io.Reader }{k}) }

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func sumOf(text []byte) string { return hexSum(crc32.Checksum(text, castagnoli)) }

func hexSum(sum uint32) string { return strconv.FormatUint(uint64(sum), 16) }
