// SPDX-License-Identifier: Apache-2.0

package pages

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
)

// pg_checksums takes every file in the directories of relations for pages, except a few that it knows by name. It
// writes two bytes into each page without a look at the rest. This file finds out beforehand whether that is harmless.

// forkName matches the files of all relations, with the temporary ones and the maps.
var forkName = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^(t\d+_)?\d+(_(fsm|vm|init))?(\.[1-9]\d*)?$`)
})

func skippedByPgChecksums(name string, isDir bool) bool {
	if strings.HasPrefix(name, "pgsql_tmp") || name == ".DS_Store" {
		return true
	}
	return !isDir && (name == "pg_control" || name == "pg_filenode.map" || name == "PG_VERSION" || strings.HasPrefix(name, "pg_internal.init"))
}

// CheckPlain returns nil only if it has read every file that pg_checksums would rewrite, and found nothing but ordinary
// pages with valid headers. The error names the first file that is different. Postgres must be down. progress is told
// the bytes read so far.
func (d Dir) CheckPlain(ctx context.Context, progress func(read int64)) error {
	roots := []string{"global", "base"}
	tablespaces, err := d.names("pg_tblspc")
	if err != nil {
		return err
	}
	for _, name := range tablespaces {
		if !skippedByPgChecksums(name, false) {
			roots = append(roots, filepath.Join("pg_tblspc", name, d.version))
		}
	}
	const pagesPerRead = 128
	c := plainCheck{root: d.Path, buffer: make([]byte, pagesPerRead*Size), progress: progress}
	for _, root := range roots {
		if err := c.directory(ctx, root); err != nil {
			return err
		}
	}
	return nil
}

// plainCheck is one run of CheckPlain. Its paths are relative to root.
type plainCheck struct {
	root     string
	buffer   []byte
	read     int64
	progress func(read int64)
}

func (c *plainCheck) directory(ctx context.Context, dir string) error {
	entries, err := os.ReadDir(filepath.Join(c.root, dir))
	if err != nil {
		return err
	}
	for _, e := range entries {
		path := filepath.Join(dir, e.Name())
		isDir := e.IsDir() || e.Type()&os.ModeSymlink != 0 // pg_checksums takes every link for a directory
		switch {
		case skippedByPgChecksums(e.Name(), isDir):
		case isDir:
			err = c.directory(ctx, path)
		case !e.Type().IsRegular():
		case !forkName().MatchString(e.Name()):
			err = fmt.Errorf("%q is not a file of a table or an index", path)
		default:
			err = c.file(ctx, path)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// file reads through the page cache, as pg_checksums does next.
func (c *plainCheck) file(ctx context.Context, path string) error {
	f, err := os.Open(filepath.Join(c.root, path))
	if err != nil {
		return err
	}
	defer f.Close()
	for block := 0; ctx.Err() == nil; {
		n, err := io.ReadFull(f, c.buffer)
		atEnd := errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
		if err != nil && !atEnd {
			return err
		}
		if n%Size != 0 {
			return fmt.Errorf("%q does not consist of whole pages", path)
		}
		for at := 0; at < n; at, block = at+Size, block+1 {
			if !plain((*page)(c.buffer[at:])) {
				return fmt.Errorf("block %d of %q is encrypted, damaged or in another format", block, path)
			}
		}
		c.read += int64(n)
		c.progress(c.read)
		if atEnd {
			return nil
		}
	}
	return ctx.Err()
}
