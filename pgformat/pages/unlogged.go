// SPDX-License-Identifier: Apache-2.0

package pages

import (
	"encoding/binary"
	"errors"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
)

// An unlogged relation is known by its initialization fork, a file with the suffix _init. That fork is all that a standby has
// of it, and every recovery puts it in the place of the contents. This file finds the contents, and makes them fit for
// another server (PROTOCOL 10.11).

// contentName matches the files of a relation, except its initialization fork. Its groups are the filenode, the suffix of a
// map, and the segment number.
var contentName = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^(\d+)(_fsm|_vm)?(?:\.([1-9]\d{0,5}))?$`)
})

// InitFork returns the name of the initialization fork that belongs to a file, or "" if that has no contents of a relation.
func InitFork(name string) string {
	m := contentName().FindStringSubmatch(name)
	if m == nil {
		return ""
	}
	return m[1] + "_init"
}

// DatabaseDirs lists the directories of the databases in all tablespaces, relative to the data directory.
func DatabaseDirs(dataDir string) ([]string, error) {
	d, _, err := openLayout(dataDir)
	if err != nil {
		return nil, err
	}
	dirs, err := d.directories()
	return slices.DeleteFunc(dirs, func(dir string) bool { return dir == "global" }), err
}

// UnloggedFiles lists the files with the contents of unlogged relations, relative to the data directory.
func UnloggedFiles(dataDir string) ([]string, error) {
	dirs, err := DatabaseDirs(dataDir)
	if err != nil {
		return nil, err
	}
	var files []string
	for _, dir := range dirs {
		names, err := Dir{Path: dataDir}.names(dir)
		if err != nil {
			return nil, err
		}
		if !slices.ContainsFunc(names, func(name string) bool { return strings.HasSuffix(name, "_init") }) {
			continue
		}
		for _, name := range names {
			if _, isUnlogged := slices.BinarySearch(names, InitFork(name)); isUnlogged {
				files = append(files, filepath.Join(dir, name))
			}
		}
	}
	return files, nil
}

// MayHaveUnlogged reports whether a data directory has contents of an unlogged relation, or cannot be listed.
func MayHaveUnlogged(dataDir string) bool {
	files, err := UnloggedFiles(dataDir)
	return err != nil || len(files) > 0
}

// B-tree, hash and GiST pages end in a special space of this size. Its last two bytes tell them apart, and GiST has the highest.
const (
	indexSpecialAt = Size - 16
	gistPageID     = 0xFF81
)

// ResetFakeLSNs prepares a file of an unlogged relation for a server that has ended a recovery. It leaves all but indexes alone.
//
// Without WAL, an index notices concurrent changes of a page by fake LSNs, which come from a counter that starts again after a
// recovery. GiST would take every higher number for a page split that has just happened, and an insertion would retry for
// ever. So the pages get the numbers that they have after a build. An invalid page stays as it is.
func (d Dir) ResetFakeLSNs(path string) (err error) {
	m := contentName().FindStringSubmatch(filepath.Base(path))
	if isMainFork := m != nil && m[2] == ""; !isMainFork {
		return nil
	}
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	segment, _ := strconv.Atoi(m[3])
	p, changed := new(page), false
	for i := uint32(0); ; i++ {
		block, offset := uint32(segment)*d.segmentBlocks+i, int64(i)*Size
		_, err := f.ReadAt(p[:], offset)
		switch {
		case errors.Is(err, io.EOF) && changed:
			return f.Sync()
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return err
		case isTablePage(p) && !changed && valid(p, block, d.Checksums): // so are the others
			return nil
		case resetFakeLSN(p, block, d.Checksums):
			changed = true
			if _, err := f.WriteAt(p[:], offset); err != nil {
				return err
			}
		}
	}
}

func isTablePage(p *page) bool { return binary.LittleEndian.Uint16(p[atSpecial:]) == Size }

// resetFakeLSN reports whether it has changed the page.
func resetFakeLSN(p *page, block uint32, checksums bool) bool {
	const buildLSN = 1 << 32 // 0/1: an LSN is stored with its upper half first
	le := binary.LittleEndian
	id, lsn := le.Uint16(p[Size-2:]), le.Uint64(p[:])
	usesFakeLSNs := le.Uint16(p[atSpecial:]) == indexSpecialAt && id <= gistPageID
	if !usesFakeLSNs || lsn == 0 || !valid(p, block, checksums) {
		return false
	}
	// The special space of a GiST page begins with the LSN of its last split.
	wasSplit := id == gistPageID && le.Uint64(p[indexSpecialAt:]) != 0
	if lsn == buildLSN && !wasSplit {
		return false
	}
	le.PutUint64(p[:], buildLSN)
	if wasSplit {
		le.PutUint64(p[indexSpecialAt:], 0)
	}
	if checksums {
		le.PutUint16(p[atChecksum:], checksum(p, block))
	}
	return true
}
