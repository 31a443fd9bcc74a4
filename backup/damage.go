// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"time"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// PostgreSQL takes an invalid WAL record for the end of the WAL. A restore from a damaged archive would thus succeed,
// and silently lack all later commits. So the fetcher, which serves restore_command, checks each segment twice before
// recovery gets it: the object against its size and checksum, and then the records in it. Damage is told apart from a
// failing bucket, because a retry helps only with the latter.

// DamageError reports a corrupt WAL segment in the archive. Recovery would take it for the end of the WAL (PROTOCOL
// 19.9).
type DamageError struct {
	Key, Bucket, How string
	Base             time.Time // end time of the base backup, if that is unusable without the segment
}

func (e *DamageError) Error() string {
	remedy := "PGQUORUM_RESTORE=partial"
	if !e.Base.IsZero() {
		remedy = "a time in PGQUORUM_RESTORE before this base backup, " + e.Base.UTC().Format(time.RFC3339) +
			" (pgquorum backups shows whether there is an older one)"
	}
	return fmt.Sprintf("the object %s in %s is damaged (%s), so the commits after it cannot be restored: "+
		"put the object back if you have it, "+
		"or accept their loss with %s", e.Key, e.Bucket, e.How, remedy)
}

func (repo *Repository) newDamageError(key, how string) *DamageError {
	return &DamageError{Key: key, Bucket: repo.bucket.String(), How: how}
}

// damageError is the error of a recovery that corruption has ended. A partial recovery fails only if its base backup
// needs the segment.
func (p *RestorePlan) damageError(d DamageError) error {
	if !p.toEnd && p.Time.IsZero() {
		d.Base = p.Base.Ended
	}
	return &d
}

func asDamage(err error) (d *DamageError) {
	errors.As(err, &d)
	return d
}

// readWAL decompresses a segment or other small object, passes it to use, and verifies it even if use stops early. It
// distinguishes a corrupt object from a failing bucket.
func (repo *Repository) readWAL(object io.Reader, key, sum string, size int64, use func(io.Reader) error) error {
	from := &trackingReader{Reader: object}
	z, err := decompress(io.NopCloser(from), 1)
	if err != nil {
		return err
	}
	defer z.Close()
	crc := crc32.New(castagnoli)
	text := &trackingReader{Reader: io.TeeReader(z, crc)}
	if err = use(text); err == nil {
		_, err = io.Copy(io.Discard, text)
	}
	// An error of the bucket also fails the decompression, so from.err is judged before text.err.
	switch {
	case errors.Is(from.err, bucket.ErrCorrupt):
		return repo.newDamageError(key, from.err.Error())
	case from.err != nil:
		return from.err
	case text.err != nil:
		return repo.newDamageError(key, text.err.Error())
	case err != nil:
		return err
	case size != 0 && text.bytes != size:
		return repo.newDamageError(key, fmt.Sprintf("it has %d bytes of %d", text.bytes, size))
	case sum != "" && sum != hexSum(crc.Sum32()): // a copied bucket may have lost the checksums
		return repo.newDamageError(key, "it does not match its checksum")
	}
	return nil
}

// trackingReader records the byte count and the error of a reader.
type trackingReader struct {
	io.Reader
	bytes int64
	err   error
}

func (w *trackingReader) Read(b []byte) (int, error) {
	n, err := w.Reader.Read(b)
	w.bytes += int64(n)
	if err != nil && !errors.Is(err, io.EOF) {
		w.err = err
	}
	return n, err
}

// checkRecords validates the records of a fetched segment, which may have been corrupt before it was archived. p.Start
// is the segment's start.
func (f *fetcher) checkRecords(p wal.EndParams, key, name string) error {
	f.mu.Lock()
	err := f.cutShort[name] // an unfinished segment is stored in pieces, one of which may be lost
	f.mu.Unlock()
	if err != nil {
		return err
	}
	t, n, _ := f.lineage.parseSegment(name)
	fork, left := f.lineage.switchpointIn(t, n)
	if f.lineage.segmentNo(f.from) == n { // recovery reads nothing before its starting point
		p.Start = f.from
	}
	// Records must fill the segment only if it was archived complete, and the history does not leave its timeline in
	// it. What follows such a fork is never replayed.
	at, err := wal.FindCorruption(p, key == f.repo.walKey(name) && !left)
	if err != nil || at == 0 || (left && at >= fork) {
		return err
	}
	return f.repo.newDamageError(key, "there is no valid record at "+at.String())
}

// noteDamage records corruption that recovery has reached, and returns the error for restore_command. That is err if
// recovery must replay all WAL. Otherwise it is the argument instead: Postgres may reach its target before the damage,
// and fails by itself if it does not.
func (f *fetcher) noteDamage(err, instead error) error {
	d := asDamage(err)
	if d == nil {
		return err
	}
	f.damaged.CompareAndSwap(nil, d)
	if f.toEnd {
		return err
	}
	return instead
}
