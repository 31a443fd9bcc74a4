// SPDX-License-Identifier: Apache-2.0

package tablespace

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/bytesize"
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
)

// A major upgrade or a restore builds a second data directory beside the one in use, and the two must not share the
// files of a tablespace. Postgres keeps those in a "version directory", PG_<major>_<catalog version>, inside the
// tablespace's location.
//
// So upgraded data can use the same location, if nothing of its version is there yet (PROTOCOL 20.11). Restored data
// may have the same version, and gets locations of its own, as a clone does.

// anyVersion begins the name of each directory that Postgres creates in a tablespace.
const anyVersion = "PG_"

// versionPrefix begins that of a data directory. It needs no pg_control, which pg_upgrade takes away.
func versionPrefix(pgdata string) string {
	major, _ := os.ReadFile(filepath.Join(pgdata, "PG_VERSION"))
	if len(major) == 0 {
		return anyVersion
	}
	return anyVersion + strings.TrimSpace(string(major)) + "_"
}

func versionDirs(l Link, prefix string) (names []string) {
	entries, _ := os.ReadDir(l.Path) // a location that is gone has none
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), prefix) {
			names = append(names, e.Name())
		}
	}
	return names
}

// VersionDir returns the directory with the files of a data directory's tablespace, relative to the data directory.
func VersionDir(pgdata string, l Link) (string, error) {
	names := versionDirs(l, versionPrefix(pgdata))
	if len(names) != 1 {
		return "", fmt.Errorf("tablespace %d: %s has %d directories %s*, and needs exactly one", l.OID, l.Path, len(names), versionPrefix(pgdata))
	}
	return filepath.Join("pg_tblspc", strconv.FormatUint(uint64(l.OID), 10), names[0]), nil
}

// CheckUpgrade fails unless pg_upgrade can create the directory of a major version in each tablespace. It deletes an
// empty one, which an interruption can leave.
func (k *Manager) CheckUpgrade(major int) error {
	links, err := Links(k.opt.DataDir)
	if entries, _ := os.ReadDir(filepath.Join(k.opt.DataDir, "pg_tblspc")); err == nil && len(entries) > len(links) {
		return errors.New("pg_tblspc has an entry that is no link: move the tables of in-place tablespaces into others, and drop those")
	}
	for _, l := range links {
		if _, err := VersionDir(k.opt.DataDir, l); err != nil {
			return err
		}
		for _, name := range versionDirs(l, anyVersion+strconv.Itoa(major)+"_") {
			if dir := filepath.Join(l.Path, name); os.Remove(dir) != nil {
				return fmt.Errorf("tablespace %d on %s already has files of Postgres %d: move %s away", l.OID, k.opt.Node, major, dir)
			}
		}
	}
	return err
}

// Relocate moves the tablespaces that a restore has put inside another data directory to where a clone's would be.
func (k *Manager) Relocate(pgdata string) error {
	dir := filepath.Join(pgdata, "pg_tblspc")
	entries, err := os.ReadDir(dir)
	if err != nil {
		return fmt.Errorf("list tablespaces: %w", err)
	}
	for _, e := range entries {
		if oid, err := strconv.ParseUint(e.Name(), 10, 32); err == nil {
			if err := k.relocate(pgdata, uint32(oid), filepath.Join(dir, e.Name())); err != nil {
				return fmt.Errorf("move the restored tablespace %d: %w", oid, err)
			}
		}
	}
	return durable.SyncDir(dir)
}

// relocate links the new directory before it fills it, so that Remove finds it after an interruption.
func (k *Manager) relocate(pgdata string, oid uint32, link string) error {
	from, err := os.Readlink(link)
	switch {
	case err != nil: // replay has created it in place
		from = link + ".moving"
		err = os.Rename(link, from)
	case strings.HasPrefix(from, pgdata+"/"):
		err = os.Remove(link)
	default:
		err = fmt.Errorf("%s is outside the restored data", from)
	}
	if err != nil {
		return err
	}
	// That is an empty directory with a unique name, which no other data directory uses.
	to, err := k.CreateCloneDir(oid, "")
	if err == nil {
		err = os.Symlink(to, link)
	}
	if err == nil {
		err = moveDir(from, to)
	}
	return err
}

// moveDir replaces an empty directory, which may be on another volume.
func moveDir(from, to string) error {
	err := syscall.Rename(from, to)
	if errors.Is(err, syscall.EXDEV) {
		if err = checkFits(from, to); err == nil {
			err = os.CopyFS(to, os.DirFS(from))
		}
		if err == nil {
			err = os.RemoveAll(from)
		}
	}
	return errors.Join(err, durable.SyncVolume(to))
}

// checkFits keeps a copy from filling a volume that a server may be using.
func checkFits(from, to string) error {
	volume, err := fsinfo.SpaceAt(to)
	// The reserve is room for WAL that arrives during the copy.
	needed := int64(cluster.CloneReserve)
	err = errors.Join(err, filepath.Walk(from, func(_ string, info fs.FileInfo, err error) error {
		if err == nil {
			needed += info.Size()
		}
		return err
	}))
	if err == nil && volume.Free < needed {
		return fmt.Errorf("%s has %s free, and needs %s: enlarge the volume, or free space on it", filepath.Dir(to), bytesize.Format(volume.Free), bytesize.Format(needed))
	}
	return err
}
