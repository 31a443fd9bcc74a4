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
	"github.com/pgquorum/pgquorum/cluster"
)

// visit gets each entry of the archives. body is the content of a file, and nil for anything else.
type visit func(a Archive, h *tar.Header, body io.Reader) error

// walk reads a whole base backup and compares each file with the manifest. Postgres lists the files there in the sequence in which it
// sent them, so nothing has to be remembered.
func (l *Line) walk(ctx context.Context, b Base, see visit) error {
	ctx = bucket.Patient(ctx)
	m, err := l.get(ctx, l.baseKey(b.ID, manifestFile))
	if err != nil {
		return err
	}
	defer m.Close()
	next, stop := iter.Pull2(listed(m))
	defer stop()
	for _, a := range b.Archives {
		if err := l.walkArchive(ctx, b, a, next, see); err != nil {
			return fmt.Errorf("base backup %s, %s: %w", b.ID, a.Name, err)
		}
	}
	if e, err, more := next(); more {
		return fmt.Errorf("base backup %s: %w", b.ID, errors.Join(err, fmt.Errorf("%s is missing", e.Path)))
	}
	return nil
}

func (l *Line) walkArchive(ctx context.Context, b Base, a Archive, next func() (listedFile, error, bool), see visit) error {
	parts := &parts{open: func(n int) (io.ReadCloser, error) {
		if n == a.Parts {
			return nil, io.EOF
		}
		r, _, err := l.bucket.Get(ctx, l.tarKey(b.ID, a.Name, n))
		return r, err
	}}
	r, err := unpack(parts)
	if err != nil {
		return err
	}
	defer r.Close()
	for t := tar.NewReader(r); ; {
		h, err := t.Next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if h.Typeflag != tar.TypeReg {
			if err := see(a, h, nil); err != nil {
				return err
			}
			continue
		}
		want, err, _ := next()
		if err != nil {
			return err
		}
		if err := want.compare(a, h, t, see); err != nil {
			return fmt.Errorf("%s: %w", h.Name, err)
		}
	}
}

// listedFile is what the manifest says of a file.
type listedFile struct {
	Path     string `json:"Path"`
	Encoded  string `json:"Encoded-Path"` // in place of Path, if that is no UTF-8
	Size     int64  `json:"Size"`
	How      string `json:"Checksum-Algorithm"`
	Checksum string `json:"Checksum"`
}

func (f listedFile) compare(a Archive, h *tar.Header, body io.Reader, see visit) error {
	name := path.Clean(h.Name)
	if a.Path != "" {
		name = path.Join("pg_tblspc", strings.TrimSuffix(a.Name, ".tar"), name)
	}
	if f.Path != name || f.How != "CRC32C" {
		return fmt.Errorf("the manifest has %q here, with a checksum of %q", f.Path, f.How)
	}
	sum := crc32.New(castagnoli)
	both := io.TeeReader(body, sum)
	if err := see(a, h, both); err != nil {
		return err
	}
	if _, err := io.Copy(io.Discard, both); err != nil {
		return err
	}
	got := hex.EncodeToString(binary.LittleEndian.AppendUint32(nil, sum.Sum32())) // as Postgres writes it
	if h.Size != f.Size || got != f.Checksum {
		return fmt.Errorf("%d bytes with the checksum %s, and the manifest has %d and %s", h.Size, got, f.Size, f.Checksum)
	}
	return nil
}

func (f *listedFile) read(d *json.Decoder) error {
	err := d.Decode(f)
	if err == nil && f.Encoded != "" {
		var raw []byte
		raw, err = hex.DecodeString(f.Encoded)
		f.Path = string(raw)
	}
	return err
}

// listed reads the files of a manifest.
func listed(r io.Reader) iter.Seq2[listedFile, error] {
	return func(yield func(listedFile, error) bool) {
		d := json.NewDecoder(r)
		for {
			t, err := d.Token()
			if err != nil {
				yield(listedFile{}, fmt.Errorf("read the manifest: %w", err))
				return
			}
			if t == "Files" {
				break
			}
		}
		_, err := d.Token() // the list begins
		for err == nil && d.More() {
			var f listedFile
			if err = f.read(d); err == nil && !yield(f, nil) {
				return
			}
		}
		if err != nil {
			yield(listedFile{}, fmt.Errorf("read the manifest: %w", err))
		}
	}
}

// parts reads objects one after the other.
type parts struct {
	open func(n int) (io.ReadCloser, error) // io.EOF behind the last one
	n    int
	now  io.ReadCloser
}

func (p *parts) Read(b []byte) (int, error) {
	for {
		if p.now == nil {
			r, err := p.open(p.n)
			if err != nil {
				return 0, err
			}
			p.now, p.n = r, p.n+1
		}
		n, err := p.now.Read(b)
		if err != io.EOF { // not errors.Is: the error of a connection that broke may wrap it
			return n, err
		}
		if err := p.Close(); err != nil || n > 0 {
			return n, err
		}
	}
}

func (p *parts) Close() error {
	if p.now == nil {
		return nil
	}
	r := p.now
	p.now = nil
	return r.Close()
}

// readBack reads a base backup as a restore would, and looks for its WAL.
func (l *Line) readBack(ctx context.Context, b Base, of lineage, progress func(bytes int64)) error {
	var done int64
	if err := l.walk(ctx, b, func(_ Archive, h *tar.Header, _ io.Reader) error {
		progress(done)
		done += h.Size
		return nil
	}); err != nil {
		return err
	}
	for n := of.number(b.Start.LSN); n <= of.number(b.End.LSN-1); n++ {
		if err := l.hasWAL(ctx, of, n); err != nil {
			return fmt.Errorf("base backup %s: %w", b.ID, err)
		}
	}
	return nil
}

func (l *Line) hasWAL(ctx context.Context, of lineage, n uint64) error {
	name := of.name(n)
	there, err := l.has(ctx, l.walKey(name))
	if err == nil && !there {
		there, err = l.has(ctx, l.partKey(name))
	}
	if err == nil && !there {
		err = fmt.Errorf("its WAL file %s is not in %s", name, l.bucket)
	}
	return err
}

// gap finds the first WAL file that is missing between two places; zero: none is.
func gap(names []string, of lineage, from, to cluster.LSN) cluster.LSN {
	have := map[string]bool{}
	for _, n := range names {
		have[n] = true
	}
	for n := of.number(from); n < of.number(to); n++ {
		if !have[of.name(n)] {
			return of.start(n)
		}
	}
	return 0
}
