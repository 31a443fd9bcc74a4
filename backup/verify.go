// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"archive/tar"
	"context"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"iter"
	"path"
	"strings"

	"github.com/pgquorum/pgquorum/backup/bucket"
	"github.com/pgquorum/pgquorum/internal/progress"
)

// A base backup is stored as compressed tar archives, each cut into several objects, and PostgreSQL's backup manifest.
// A restore reads them back as streams and compares every file with the manifest, as pg_verifybackup would, so that a
// damaged or incomplete backup is an error. requireObjects is the cheaper check before a backup counts as complete.

// tarVisitor is called for each tar entry. body is the content of a regular file, and nil otherwise.
type tarVisitor func(a Archive, h *tar.Header, body io.Reader) error

// walkBaseBackup reads a whole base backup and checks each file against the backup manifest. Postgres lists the files
// there in the order in which it sent them, so both can be streamed. tell gets the bytes read, as BaseBackup.Bytes
// counts them.
func (repo *Repository) walkBaseBackup(ctx context.Context, b BaseBackup, tell func(bytes int64), visit tarVisitor) error {
	ctx = bucket.WithLongRetry(ctx)
	m, err := repo.openCompressed(ctx, repo.baseKey(b.ID, manifestFile))
	if err != nil {
		return err
	}
	defer m.Close()
	next, stop := iter.Pull2(manifestEntries(m))
	defer stop()
	counted := &progress.Reader{Tell: tell}
	for _, a := range b.Archives {
		if err := repo.walkArchive(ctx, b, a, counted, next, visit); err != nil {
			return fmt.Errorf("base backup %s, %s: %w", b.ID, a.Name, err)
		}
	}
	if e, err, more := next(); more {
		return fmt.Errorf("base backup %s: %w", b.ID, errors.Join(err, fmt.Errorf("%s is missing", e.Path)))
	}
	return nil
}

func (repo *Repository) walkArchive(ctx context.Context, b BaseBackup, a Archive, counted *progress.Reader, next func() (manifestEntry, error, bool), visit tarVisitor) error {
	ctx, cancel := context.WithCancel(ctx)
	parts := &multiObjectReader{open: func(n int) (io.ReadCloser, error) {
		if n == a.Parts {
			return nil, io.EOF
		}
		r, _, err := repo.bucket.Get(ctx, repo.tarKey(b.ID, a.Name, n))
		return r, err
	}}
	r, err := decompress(parts, decoderBlocks())
	if err != nil {
		cancel()
		return err
	}
	defer r.Close()
	ahead := newReadAhead(r)
	defer ahead.Close()
	defer cancel() // first: closing waits for the readers in the background
	counted.From = ahead
	for t := tar.NewReader(counted); ; {
		h, err := t.Next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if h.Typeflag != tar.TypeReg {
			if err := visit(a, h, nil); err != nil {
				return err
			}
			continue
		}
		want, err, _ := next()
		if err != nil {
			return err
		}
		if err := want.verify(a, h, t, visit); err != nil {
			return fmt.Errorf("%s: %w", h.Name, err)
		}
	}
}

// manifestEntry is one file in a backup manifest.
type manifestEntry struct {
	Path      string `json:"Path"`
	Encoded   string `json:"Encoded-Path"` // replaces Path if that is not valid UTF-8
	Size      int64  `json:"Size"`
	Algorithm string `json:"Checksum-Algorithm"`
	Checksum  string `json:"Checksum"`
}

// pathOf returns the path of an entry in the data directory.
func (a Archive) pathOf(h *tar.Header) string {
	if a.Path != "" {
		return path.Join("pg_tblspc", strings.TrimSuffix(a.Name, ".tar"), h.Name)
	}
	return path.Clean(h.Name)
}

func (f manifestEntry) verify(a Archive, h *tar.Header, body io.Reader, visit tarVisitor) error {
	if f.Path != a.pathOf(h) || f.Algorithm != "CRC32C" {
		return fmt.Errorf("the manifest has %q here, with a checksum of %q", f.Path, f.Algorithm)
	}
	got, err := describeFile(a, h, body, visit)
	if err == nil && (got.Size != f.Size || got.Checksum != f.Checksum) {
		err = fmt.Errorf("%d bytes with the checksum %s, and the manifest has %d and %s", got.Size, got.Checksum, f.Size, f.Checksum)
	}
	return err
}

// describeFile visits a file, and returns the entry that the manifest should have for it.
func describeFile(a Archive, h *tar.Header, body io.Reader, visit tarVisitor) (manifestEntry, error) {
	sum := crc32.New(castagnoli)
	both := io.TeeReader(body, sum)
	err := visit(a, h, both)
	if err == nil {
		_, err = io.Copy(io.Discard, both)
	}
	text := hex.EncodeToString(binary.LittleEndian.AppendUint32(nil, sum.Sum32())) // as Postgres writes it
	return manifestEntry{Path: a.pathOf(h), Size: h.Size, Algorithm: "CRC32C", Checksum: text}, err
}

func (f *manifestEntry) decode(d *json.Decoder) error {
	err := d.Decode(f)
	if err == nil && f.Encoded != "" {
		var raw []byte
		raw, err = hex.DecodeString(f.Encoded)
		f.Path = string(raw)
	}
	return err
}

// manifestEntries streams the file list of a backup manifest.
func manifestEntries(r io.Reader) iter.Seq2[manifestEntry, error] {
	return func(yield func(manifestEntry, error) bool) {
		d := json.NewDecoder(r)
		for {
			t, err := d.Token()
			if err != nil {
				yield(manifestEntry{}, fmt.Errorf("read the manifest: %w", err))
				return
			}
			if t == "Files" {
				break
			}
		}
		_, err := d.Token() // the opening bracket
		for err == nil && d.More() {
			var f manifestEntry
			if err = f.decode(d); err == nil && !yield(f, nil) {
				return
			}
		}
		if err != nil {
			yield(manifestEntry{}, fmt.Errorf("read the manifest: %w", err))
		}
	}
}

// multiObjectReader reads a sequence of objects as one stream.
type multiObjectReader struct {
	open    func(n int) (io.ReadCloser, error) // io.EOF after the last one
	n       int
	current io.ReadCloser
}

func (p *multiObjectReader) Read(b []byte) (int, error) {
	for {
		if p.current == nil {
			r, err := p.open(p.n)
			if err != nil {
				return 0, err
			}
			p.current, p.n = r, p.n+1
		}
		n, err := p.current.Read(b)
		if err != io.EOF { // not errors.Is: the error of a broken connection may wrap it
			return n, err
		}
		if err := p.Close(); err != nil || n > 0 {
			return n, err
		}
	}
}

func (p *multiObjectReader) Close() error {
	if p.current == nil {
		return nil
	}
	r := p.current
	p.current = nil
	return r.Close()
}

// walWait waits until the WAL of a base backup should be archived, and returns the lineage to look for it in.
type walWait func() (lineage, error)

// requireObjects checks that the bucket lists the files of a base backup, and its WAL.
func (repo *Repository) requireObjects(ctx context.Context, b BaseBackup, archived walWait) error {
	lin, err := archived()
	if err != nil {
		return err
	}
	l, err := repo.list(ctx, nil)
	if err != nil {
		return err
	}
	if key := l.inventory(lin, nil).lacks(b); key != "" {
		return fmt.Errorf("base backup %s needs the object %s, which is not in %s", b.ID, key, repo.bucket)
	}
	return nil
}
