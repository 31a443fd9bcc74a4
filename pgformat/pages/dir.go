// SPDX-License-Identifier: Apache-2.0

package pages

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/bits"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// This file judges pages of tables and indexes by reading their files, while PostgreSQL may be writing, truncating or
// dropping them. So a missing file or page is no error, and a bad page is read again before it counts as invalid. Even
// then it need not be damage, since PostgreSQL may be about to overwrite it: the callers decide that (PROTOCOL 24.2).

// ErrUnsupported means that only Postgres can tell whether these pages are valid.
var ErrUnsupported = errors.New("its pages cannot be checked")

// Dir is a data directory, on which Postgres may be running.
type Dir struct {
	Path      string
	Checksums bool // data checksums are on; otherwise only the headers of pages can be checked

	segmentBlocks uint32 // the pages in each file of a relation
	version       string // the name of its directory in a tablespace
}

// Open reads the format of a data directory.
func Open(path string) (Dir, error) {
	d, c, err := openLayout(path)
	if err != nil {
		return Dir{}, err
	}
	if c.BlockSize != Size || c.SegmentBlocks == 0 {
		return Dir{}, fmt.Errorf("%w: they have %d bytes", ErrUnsupported, c.BlockSize)
	}
	if fsinfo.Resolves(filepath.Join(path, "pg_tde")) {
		return Dir{}, fmt.Errorf("%w: pg_tde may have encrypted them", ErrUnsupported)
	}
	return d, nil
}

// openLayout is enough to find the files, whatever their pages are.
func openLayout(path string) (Dir, wal.Control, error) {
	c, err := wal.ReadControl(path)
	if err != nil {
		return Dir{}, c, err
	}
	major, err := os.ReadFile(filepath.Join(path, "PG_VERSION"))
	return Dir{path, c.DataChecksums, c.SegmentBlocks, fmt.Sprintf("PG_%s_%d", bytes.TrimSpace(major), c.CatalogVersion)}, c, err
}

// relationFile leaves out temporary relations, and the free space and visibility maps: Postgres rebuilds their invalid
// pages, which a crash may leave. Its groups are the path without the segment number, the tablespace, the database, the
// filenode and the segment number.
var relationFile = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^((?:global|(?:base|pg_tblspc/(\d+)/PG_\d+_\d+)/(\d+))/(\d+)(?:_init)?)(?:\.([1-9]\d{0,5}))?$`)
})

// Locate returns the OIDs in the path of a relation, as digits. A shared catalog has no database.
func Locate(file string) (tablespace, database, filenode string, ok bool) {
	const pgDefault, pgGlobal = "1663", "1664"
	switch m := relationFile().FindStringSubmatch(file); {
	case m == nil:
		return "", "", "", false
	case m[3] == "":
		return pgGlobal, "", m[4], true
	default:
		return cmp.Or(m[2], pgDefault), m[3], m[4], true
	}
}

// firstPage returns the page with which a file begins, if its pages are checked. Those of an unlogged relation are not: no
// other node has them, and a repair, which clones another node, would empty it. Such a relation has an _init fork.
func (d Dir) firstPage(file string) (p cluster.Page, checked bool) {
	m := relationFile().FindStringSubmatch(file)
	if m == nil || unix.Access(filepath.Join(d.Path, m[1]+"_init"), unix.F_OK) == nil {
		return p, false
	}
	segment, _ := strconv.Atoi(m[5])
	return cluster.Page{File: m[1], Block: uint32(segment) * d.segmentBlocks}, true
}

// Reading is the state of a page on disk. It is zero if there is no such page.
type Reading struct {
	Invalid bool
	LSN     cluster.LSN
}

// A read that overlaps a write may return parts of two versions.
const (
	reads       = 3
	rereadAfter = 20 * time.Millisecond
)

// Read reads one page from the disk. It is invalid only if several reads agree on that.
func (d Dir) Read(p cluster.Page) (Reading, error) {
	name := p.File
	if segment := p.Block / d.segmentBlocks; segment > 0 {
		name += "." + strconv.Itoa(int(segment))
	}
	if first, checked := d.firstPage(name); !checked || first.File != p.File {
		return Reading{}, nil
	}
	f, err := openUncached(filepath.Join(d.Path, name))
	if f == nil {
		return Reading{}, err
	}
	defer f.close()
	b := alignedBuffer(Size)
	for try := range reads {
		time.Sleep(time.Duration(try) * rereadAfter)
		switch n, err := f.readAt(b, int64(p.Block%d.segmentBlocks)*Size); {
		case isMediaError(err): // it counts as one invalid read
		case err != nil || n < Size:
			return Reading{}, err
		case valid((*page)(b), p.Block, d.Checksums): // a page begins with its LSN, the upper half first
			return Reading{LSN: cluster.LSN(bits.RotateLeft64(binary.LittleEndian.Uint64(b), 32))}, nil
		}
	}
	return Reading{Invalid: true}, nil
}

// Invalid returns those of the pages that are invalid on disk.
func (d Dir) Invalid(all cluster.Pages) (invalid cluster.Pages, err error) {
	for _, p := range all {
		r, err := d.Read(p)
		if err != nil {
			return nil, err
		}
		if r.Invalid {
			invalid = append(invalid, p)
		}
	}
	return invalid, nil
}

// maxPerFile keeps one destroyed file from hiding the others.
const maxPerFile = 4

// CheckCopy reads the copy of a file from a base backup that began at start, and returns the first pages that are invalid
// both there and on disk. One that was written meanwhile may be torn in the copy, and the WAL has its image.
func (d Dir) CheckCopy(file string, copied io.Reader, start cluster.LSN) (invalid cluster.Pages, err error) {
	p, checked := d.firstPage(file)
	for b := new(page); checked && len(invalid) < maxPerFile; p.Block++ {
		if _, err := io.ReadFull(copied, b[:]); err == io.EOF || err == io.ErrUnexpectedEOF { // not errors.Is: a broken connection may wrap them
			break
		} else if err != nil {
			return nil, err
		}
		if valid(b, p.Block, d.Checksums) {
			continue
		}
		switch r, err := d.Read(p); {
		case err != nil:
			return nil, err
		case r.Invalid:
			invalid = append(invalid, p)
		case r.LSN != 0 && r.LSN < start: // it has not changed during the backup, so no WAL will replace the bad copy
			return nil, fmt.Errorf("block %d is invalid in the copy, but valid on disk: if this recurs, check the machine's memory", p.Block)
		}
	}
	return invalid, nil
}
