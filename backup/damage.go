// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"time"

	"github.com/pgquorum/pgquorum/pgctl/wal"
)

// DamageError says that a file of WAL is not as Postgres wrote it. Recovery would take that for the end of the WAL (PROTOCOL 19.9).
type DamageError struct {
	Key, Bucket, How string
	Base             time.Time // the end of the base backup, if that is of no use without the file
}

func (e *DamageError) Error() string {
	way := "PGQUORUM_RESTORE=partial"
	if !e.Base.IsZero() {
		way = "a time in PGQUORUM_RESTORE that lies before this base backup, " + e.Base.UTC().Format(time.RFC3339) + " (pgquorum backups shows whether there is an older one)"
	}
	return fmt.Sprintf("the object %s in %s is damaged (%s), so the commits behind it cannot be restored: put it back if you have it, "+
		"or do without them, by %s", e.Key, e.Bucket, e.How, way)
}

func (l *Line) damage(key, how string) *DamageError {
	return &DamageError{Key: key, Bucket: l.bucket.String(), How: how}
}

// failedAt is the error of a recovery that damage has ended. A partial one fails only if its base backup needs the file.
func (p *Point) failedAt(d DamageError) error {
	if !p.all && p.Time.IsZero() {
		d.Base = p.Base.Ended
	}
	return &d
}

func asDamage(err error) (d *DamageError) {
	errors.As(err, &d)
	return d
}

// readWAL gives a file of WAL or a history to use, which need not read all of it. It tells a damaged object from a bucket that fails.
func (l *Line) readWAL(object io.Reader, key, sum string, size int64, use func(io.Reader) error) error {
	from := &watched{Reader: object}
	z, err := unpack(io.NopCloser(from))
	if err != nil {
		return err
	}
	defer z.Close()
	crc := crc32.New(castagnoli)
	text := &watched{Reader: io.TeeReader(z, crc)}
	if err = use(text); err == nil {
		_, err = io.Copy(io.Discard, text)
	}
	switch {
	case from.err != nil:
		return from.err
	case text.err != nil:
		return l.damage(key, text.err.Error())
	case err != nil:
		return err
	case size != 0 && text.bytes != size:
		return l.damage(key, fmt.Sprintf("it has %d bytes of %d", text.bytes, size))
	case sum != "" && sum != hexSum(crc.Sum32()): // a copy of a bucket may have no sums
		return l.damage(key, "it does not match its checksum")
	}
	return nil
}

// watched notes how reading went.
type watched struct {
	io.Reader
	bytes int64
	err   error
}

func (w *watched) Read(b []byte) (int, error) {
	n, err := w.Reader.Read(b)
	if w.bytes += int64(n); err != nil && !errors.Is(err, io.EOF) {
		w.err = err
	}
	return n, err
}

// checkRecords reads the records of a fetched file: it may have been damaged before it was sent. p.Start is where it begins.
func (f *fetcher) checkRecords(p wal.EndParams, key, name string) error {
	t, n, _ := f.of.parse(name)
	fork, left := f.of.left(t, n)
	if f.of.number(f.from) == n { // recovery does not read what lies before
		p.Start = f.from
	}
	at, err := wal.Damage(p, key == f.line.walKey(name) && !left)
	if err != nil || at == 0 || left && at >= fork {
		return err
	}
	return f.line.damage(key, "there is no valid record at "+at.String())
}

// meet notes damage that recovery has come to. Unless all WAL is wanted, Postgres gets what there is: instead says what that is. It may
// reach its moment before the damage, and fails by itself if it does not.
func (f *fetcher) meet(err, instead error) error {
	d := asDamage(err)
	if d == nil {
		return err
	}
	f.damaged.CompareAndSwap(nil, d)
	if f.all {
		return err
	}
	return instead
}
