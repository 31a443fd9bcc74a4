// SPDX-License-Identifier: Apache-2.0

package datadir

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/bytesize"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/pgctl/data/kit"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// pg_upgrade --link leaves the old data unusable. In a larger cluster another node keeps the old data for a rollback,
// but the only data node has to keep it itself. It therefore upgrades a copy, and never writes to the original:
//
//  1. CheckSpace verifies that the copy, and what pg_upgrade adds to it, fit on each file system.
//  2. Make copies the stopped database, and leaves out what a server does not need to start.
//  3. After pg_upgrade, MoveExtensionData hands over the directories that it has ignored.

// Copy is a copy of the database for pg_upgrade to use up (PROTOCOL 20.15). It shares no file of the database with the
// original, and none of its symbolic links leads there. Dir.Destroy deletes it.
type Copy struct {
	d    *Dir
	path string
}

// CopyAt returns the copy with this path, which need not exist.
func (d *Dir) CopyAt(path string) Copy { return Copy{d, path} }

// CheckSpace returns an error unless the copy and the upgraded data fit. The server may be running.
func (c Copy) CheckSpace() error {
	needs, err := c.measure()
	if err != nil {
		return err
	}
	for _, need := range needs {
		vol, err := readFileSystem(need.path)
		if err != nil {
			return fmt.Errorf("read the free space of %s: %w", need.path, err)
		}
		if err := need.check(vol.Bytes.Free); err != nil {
			return err
		}
	}
	return nil
}

// spaceNeed is what an upgrade writes to one file system.
type spaceNeed struct {
	path    string // a directory there
	copied  uint64 // the bytes of the copy itself
	rebuilt uint64 // pg_upgrade writes the catalogs again, while the copy still exists
	moved   uint64 // old data on another volume, such as the WAL's, makes way for the new
}

func (n *spaceNeed) add(name string, info fs.FileInfo) {
	n.copied += sizeOnDisk(info)
	if isRebuilt(name) {
		n.rebuilt += sizeOnDisk(info)
	}
}

func (n *spaceNeed) check(free uint64) error {
	needed := n.copied + n.rebuilt + n.moved + cluster.CloneReserve
	if free >= needed {
		return nil
	}
	return fmt.Errorf("the only data node keeps its old data beside the new until `pgquorum upgrade --finish`. That needs %s in %s, which has %s free: "+
		"enlarge that volume, or free %s on it", bytesize.Format(needed), n.path, bytesize.Format(free), bytesize.Format(needed-free))
}

// measure returns the needs by device.
func (c Copy) measure() (map[uint64]*spaceNeed, error) {
	parent, err := os.Stat(filepath.Dir(c.path))
	if err != nil {
		return nil, err
	}
	beside := &spaceNeed{path: filepath.Dir(c.path)}
	needs := map[uint64]*spaceNeed{deviceOf(parent): beside}
	var tablespace *spaceNeed // of the one that is being visited
	err = c.walk(func(name string, info fs.FileInfo) error {
		isElsewhere := deviceOf(info) != deviceOf(parent)
		switch {
		case isTablespaceLink(name):
			location, err := filepath.EvalSymlinks(c.d.file(name))
			tablespace = cmp.Or(needs[deviceOf(info)], &spaceNeed{path: location})
			needs[deviceOf(info)] = tablespace
			return err
		case strings.HasPrefix(name, "pg_tblspc/"):
			tablespace.add(name, info)
			return nil
		case isElsewhere && name == walDir:
			beside.moved += sizeOfFiles(c.d.file(walDir))
		case isElsewhere:
			beside.moved += sizeOnDisk(info)
		}
		beside.add(name, info)
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("measure the data: %w", err)
	}
	return needs, nil
}

func deviceOf(info fs.FileInfo) uint64 { return info.Sys().(*syscall.Stat_t).Dev }

func sizeOnDisk(info fs.FileInfo) uint64 { return uint64(info.Sys().(*syscall.Stat_t).Blocks) * 512 }

// sizeOfFiles ignores errors, because a running server renames and deletes its WAL files.
func sizeOfFiles(dir string) (size uint64) {
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		info, err := e.Info()
		if err == nil {
			size += sizeOnDisk(info)
		}
	}
	return size
}

func isTablespaceLink(name string) bool { return filepath.Dir(name) == "pg_tblspc" }

const (
	firstUserOID   = 16384
	largeObjectOID = 2613 // a catalog, but pg_upgrade links it like a user's table
)

var relationFile = regexp.MustCompile(`^(?:base|pg_tblspc)/.*/(\d+)(?:_[a-z]+)?(?:\.\d+)?$`)

// isRebuilt reports whether pg_upgrade writes a file of about this size, rather than linking to it.
func isRebuilt(name string) bool {
	found := relationFile.FindStringSubmatch(name)
	if found == nil {
		return strings.HasPrefix(name, "global/") || strings.HasPrefix(name, "pg_xact/") || strings.HasPrefix(name, "pg_multixact/")
	}
	filenode, _ := strconv.Atoi(found[1])
	return filenode < firstUserOID && filenode != largeObjectOID
}

// Make copies the database, which must be cleanly shut down. count gets the bytes that are done, and their total.
// The copy is not durable: it is deleted after a crash, and its catalogs need never reach the disk.
func (c Copy) Make(ctx context.Context, count func(done, total int64)) error {
	m, err := c.d.mover()
	if err != nil {
		return err
	}
	var done, total int64
	err = c.walk(func(_ string, info fs.FileInfo) error {
		if !info.IsDir() {
			total += info.Size()
		}
		return ctx.Err()
	})
	if err != nil {
		return err
	}
	if err := m.mkdir(c.path); err != nil {
		return err
	}
	err = c.walk(func(name string, info fs.FileInfo) error {
		to := filepath.Join(c.path, name)
		switch {
		case isTablespaceLink(name):
			return c.linkNewLocation(to)
		case info.IsDir():
			return os.Mkdir(to, info.Mode().Perm())
		}
		return copyInPieces(ctx, c.d.file(name), to, info.Mode().Perm(), func(n int64) {
			done += n
			count(done, total)
		})
	})
	if err != nil {
		return err
	}
	// The node's own files are the entries that are not the database, such as its configuration.
	if err := m.shareOwnFiles(c.path); err != nil { // an extension may read one, but most servers need none
		c.d.opt.Log.Warn("the copy for the upgrade lacks some of this node's files", "err", err)
	}
	return nil
}

// linkNewLocation gives a tablespace of the copy an empty directory, as a clone's gets.
func (c Copy) linkNewLocation(link string) error {
	oid, err := strconv.ParseUint(filepath.Base(link), 10, 32)
	if err != nil {
		return fmt.Errorf("%s is no tablespace: %w", link, err)
	}
	location, err := c.d.opt.Spaces.CreateCloneDir(uint32(oid), "")
	if err != nil {
		return err
	}
	return os.Symlink(location, link)
}

const (
	copyPiece = 32 << 20 // how much is copied between two looks at the context
	// largePiece is the size from which a piece is sent to the disk at once. The disk then works during the copy, and
	// no backlog of the size of the data delays the syncs of pg_upgrade, which has a time limit.
	largePiece = 1 << 20
)

// copyInPieces leaves the copying to the kernel, which shares the blocks where the file system can.
func copyInPieces(ctx context.Context, from, to string, mode fs.FileMode, copied func(n int64)) error {
	source, err := os.Open(from)
	if err != nil {
		return err
	}
	defer source.Close()
	target, err := os.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode)
	if err != nil {
		return err
	}
	for ctx.Err() == nil {
		n, err := io.CopyN(target, source, copyPiece)
		copied(n)
		if n >= largePiece {
			_ = unix.SyncFileRange(int(target.Fd()), 0, 0, unix.SYNC_FILE_RANGE_WRITE) // a failed write is left for the sync of the result to report
		}
		if errors.Is(err, io.EOF) {
			return target.Close()
		}
		if err != nil {
			return errors.Join(err, target.Close())
		}
	}
	return errors.Join(ctx.Err(), target.Close())
}

// MoveExtensionData gives an upgraded data directory the extensions' own directories, which pg_upgrade ignores.
func (c Copy) MoveExtensionData(upgraded string) error {
	for _, name := range extensionEntries {
		from, to := filepath.Join(c.path, name), filepath.Join(upgraded, name)
		if !fsinfo.HasEntry(from) {
			continue
		}
		if err := errors.Join(os.RemoveAll(to), os.Rename(from, to)); err != nil {
			return err
		}
	}
	return nil
}

// walk visits the directories and regular files of the original that the copy has, each directory before its content. It
// follows symbolic links. PG_VERSION comes first, by which Destroy finds the files in the tablespaces.
func (c Copy) walk(visit func(name string, info fs.FileInfo) error) error {
	control, err := wal.ReadControl(c.d.opt.Path)
	if err != nil {
		return err
	}
	major := kit.DataMajor(c.d.opt.Path)
	var walkDir func(dir string) error
	walkDir = func(dir string) error {
		entries, err := os.ReadDir(c.d.file(dir))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		for _, e := range entries {
			name := filepath.Join(dir, e.Name())
			if !isCopied(name, major, control) {
				continue
			}
			info, err := os.Stat(c.d.file(name))
			switch {
			case errors.Is(err, fs.ErrNotExist) && e.Type()&fs.ModeSymlink == 0: // a running server has deleted it
				continue
			case err != nil:
				return err
			case !info.IsDir() && !info.Mode().IsRegular():
				continue
			}
			err = visit(name, info)
			if err == nil && info.IsDir() {
				err = walkDir(name)
			}
			if err != nil {
				return err
			}
		}
		return nil
	}
	return walkDir(".")
}

// isCopied reports whether a server needs an entry to start on the cleanly shut down database.
func isCopied(name string, major int, control wal.Control) bool {
	dir, base := filepath.Dir(name), filepath.Base(name)
	switch {
	case dir == ".":
		return isData(name)
	case dir == "pg_replslot", dir == "pg_stat_tmp", base == "pgsql_tmp", base == "lost+found":
		return false
	case isTablespaceLink(dir): // the location also holds the copy itself
		return strings.HasPrefix(base, fmt.Sprintf("PG_%d_", major))
	case dir == walDir: // the checkpoint record may end in the next segment
		size := control.WALSegmentSize
		first := wal.SegmentName(control.CheckpointTimeline, control.Checkpoint, size)
		second := wal.SegmentName(control.CheckpointTimeline, control.Checkpoint+cluster.LSN(size), size)
		return base == first || base == second || strings.HasSuffix(base, ".history")
	}
	return true
}
