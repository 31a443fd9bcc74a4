// SPDX-License-Identifier: Apache-2.0

package pages

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/pgquorum/pgquorum/cluster"
)

// A scan reads every page of the tables and indexes in a data directory, to find corruption before a query does. It
// runs beside PostgreSQL and may take hours, so files may vanish or shrink meanwhile. It goes in the order of names and
// in small steps, so that its caller can pace it, and continue from a saved Cursor after a restart.

// Cursor is where a scan goes on. The zero value is the beginning.
type Cursor struct {
	Dir    string `json:"dir,omitempty"`
	File   string `json:"file,omitempty"`
	Offset int64  `json:"offset,omitempty"`
}

// Step is one read of a scan.
type Step struct {
	Next    Cursor
	Bytes   int64
	Invalid cluster.Pages // at most a few of each file
}

// names lists a directory in order. It may have been dropped.
func (d Dir) names(dir string) ([]string, error) {
	f, err := os.OpenFile(filepath.Join(d.Path, dir), os.O_RDONLY|syscall.O_DIRECTORY, 0)
	var names []string
	if err == nil {
		defer f.Close()
		names, err = f.Readdirnames(0)
	}
	if isGone(err) {
		return nil, nil
	}
	slices.Sort(names)
	return names, err
}

func isOID(name string) bool { return strings.Trim(name, "0123456789") == "" }

// directories lists those that hold relations, in order.
func (d Dir) directories() ([]string, error) {
	tablespaces, err := d.names("pg_tblspc")
	if err != nil {
		return nil, err
	}
	roots, all := []string{"base"}, []string{"global"}
	for _, name := range tablespaces {
		if isOID(name) {
			roots = append(roots, filepath.Join("pg_tblspc", name, d.version))
		}
	}
	for _, root := range roots {
		databases, err := d.names(root)
		if err != nil {
			return nil, err
		}
		for _, name := range databases {
			if isOID(name) {
				all = append(all, filepath.Join(root, name))
			}
		}
	}
	slices.Sort(all)
	return all, nil
}

// walk visits the files that are checked, from a cursor on.
func (d Dir) walk(from Cursor, visit func(at Cursor, first cluster.Page) error) error {
	dirs, err := d.directories()
	if err != nil {
		return err
	}
	skipped, _ := slices.BinarySearch(dirs, from.Dir)
	for _, dir := range dirs[skipped:] {
		names, err := d.names(dir)
		if err != nil {
			return err
		}
		for _, name := range names {
			at := Cursor{Dir: dir, File: name}
			switch {
			case dir == from.Dir && name < from.File:
				continue
			case dir == from.Dir && name == from.File:
				at = from
			}
			if first, checked := d.firstPage(dir + "/" + name); checked {
				err = visit(at, first)
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// Bytes is how much a whole scan would read now.
func (d Dir) Bytes() (total int64, err error) {
	err = d.walk(Cursor{}, func(at Cursor, _ cluster.Page) error {
		if info, err := os.Stat(filepath.Join(d.Path, at.Dir, at.File)); err == nil {
			total += info.Size()
		}
		return nil
	})
	return total, err
}

// Scan reads the pages from a cursor on, so many at a time, until step returns an error.
func (d Dir) Scan(from Cursor, pagesPerRead int, step func(Step) error) error {
	buffer := alignedBuffer(pagesPerRead * Size)
	return d.walk(from, func(at Cursor, first cluster.Page) error {
		f, err := openUncached(filepath.Join(d.Path, at.Dir, at.File))
		if f == nil {
			return err
		}
		defer f.close()
		for found := 0; err == nil && at.Offset+Size <= f.size && found < maxPerFile; {
			var s Step
			b := buffer[:min(int64(len(buffer)), (f.size-at.Offset)/Size*Size)]
			if s, err = d.check(f, b, at, first, maxPerFile-found); err != nil || s.Bytes == 0 { // it was truncated
				break
			}
			at, found, err = s.Next, found+len(s.Invalid), step(s)
		}
		return err
	})
}

// check reads one buffer of a file, and finds at most so many invalid pages. A page that looks invalid is read again by
// itself, since Postgres may have been writing it. first is the page with which the file begins.
func (d Dir) check(f *uncachedFile, b []byte, at Cursor, first cluster.Page, most int) (Step, error) {
	n, err := f.readAt(b, at.Offset)
	unreadable := isMediaError(err)
	if unreadable { // single reads show which pages are
		n, err = len(b), nil
	}
	s := Step{Next: at}
	for b = b[:n]; err == nil && len(b) >= Size && len(s.Invalid) < most; b = b[Size:] {
		p := cluster.Page{File: first.File, Block: first.Block + uint32(s.Next.Offset/Size)}
		if unreadable || !valid((*page)(b), p.Block, d.Checksums) {
			var r Reading
			if r, err = d.Read(p); r.Invalid {
				s.Invalid = append(s.Invalid, p)
			}
		}
		s.Bytes, s.Next.Offset = s.Bytes+Size, s.Next.Offset+Size
	}
	return s, err
}
