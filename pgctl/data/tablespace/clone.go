// SPDX-License-Identifier: Apache-2.0

package tablespace

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"

	"github.com/pgquorum/pgquorum/internal/durable"
)

// A clone is built beside the old data, which stays until the clone works. So its tablespaces cannot go where the old
// ones are, and each gets a directory of its own, BASE.tablespace-OID-N (PROTOCOL 8.7.d). That name also shows that the
// directory may be deleted.
//
// A location that the user has chosen may be shared by mistake. Files there are deleted only if this node has "claimed"
// it, that is, if its owner file names this node and its incarnation, the random id of its volume (owner.go).

// cloneDirName matches the directories of CreateCloneDir: a base, the tablespace OID and a counter.
var cloneDirName = regexp.MustCompile(`^(.+)\.tablespace-\d+-\d+$`)

// CreateCloneDir creates an empty directory for a clone's copy of a tablespace: inside this node's location for the
// tablespace if that is on a volume, otherwise beside the data directory. Existing files are not touched. It never uses
// another node's directory, where a pg_rewind of that node would delete it.
func (k *Manager) CreateCloneDir(oid uint32, source string) (string, error) {
	links, err := Links(k.opt.DataDir)
	if err != nil {
		return "", err
	}
	home := source // the location on the clone's source, unless this node has its own
	for _, l := range links {
		if l.OID == oid {
			home = l.Path
		}
	}
	if home == "" {
		return mkdirUnique(k.opt.DataDir, oid)
	}
	base := filepath.Join(home, "pgquorum")
	if m := cloneDirName.FindStringSubmatch(home); m != nil {
		base = m[1] // beside an earlier clone's directory and not inside it, because that is going to be deleted
	}
	o, err := readOwner(filepath.Dir(base))
	if err != nil {
		return "", err
	}
	// Lost is empty for a path on a volume. The place must also be unclaimed, or this node's.
	if k.opt.Lost(base) == "" && (o == owner{} || o.Node == k.opt.Node || o.Incarnation == k.opt.Incarnation) {
		if dir, err := mkdirUnique(base, oid); err == nil {
			return dir, nil
		}
	}
	return mkdirUnique(k.opt.DataDir, oid)
}

// MoveOut moves in-place tablespaces to directories beside the data directory. A restore creates them, and Postgres
// does not start a standby with them. The server must be stopped.
func (k *Manager) MoveOut() error {
	dir := filepath.Join(k.opt.DataDir, "pg_tblspc")
	entries, err := os.ReadDir(dir)
	if err != nil {
		return fmt.Errorf("list tablespaces: %w", err)
	}
	for _, e := range entries {
		oid, err := strconv.ParseUint(e.Name(), 10, 32)
		if err != nil || !e.IsDir() {
			continue
		}
		from := filepath.Join(dir, e.Name())
		to, err := mkdirUnique(k.opt.DataDir, uint32(oid))
		if err != nil {
			return err
		}
		if err := errors.Join(moveDir(from, to), os.Symlink(to, from), durable.SyncDir(dir)); err != nil {
			return fmt.Errorf("move tablespace %d to %s: %w", oid, to, err)
		}
	}
	return nil
}

// mkdirUnique creates a directory that did not exist before, even if another node does the same in a shared place.
func mkdirUnique(base string, oid uint32) (string, error) {
	for n := 1; ; n++ {
		dir := fmt.Sprintf("%s.tablespace-%d-%d", base, oid, n)
		err := os.Mkdir(dir, 0o700)
		if errors.Is(err, fs.ErrExist) {
			continue
		}
		if err != nil {
			return "", fmt.Errorf("make a directory for tablespace %d: %w", oid, err)
		}
		return dir, nil
	}
}

// Remove deletes the tablespaces of a data directory that is about to be deleted: those from CreateCloneDir, and those
// that this node has claimed. Others stay, and so do the files of another major version in the same place.
func (k *Manager) Remove(pgdata string) error {
	links, err := Links(pgdata)
	if err != nil || len(links) == 0 {
		return err
	}
	used, err := Links(k.opt.DataDir)
	if err != nil {
		return err
	}
	prefix, usedPrefix := versionPrefix(pgdata), versionPrefix(k.opt.DataDir)
	for _, l := range links {
		inUse := slices.ContainsFunc(used, func(u Link) bool { return u.Path == l.Path })
		// A location that the present data uses too is touched only if the two are known to have different major
		// versions.
		if inUse && (prefix == usedPrefix || prefix == anyVersion || usedPrefix == anyVersion) {
			continue
		}
		if err := k.removeVersion(l, prefix); err != nil {
			return fmt.Errorf("remove tablespace %d of a replaced data directory: %w", l.OID, err)
		}
	}
	return nil
}

// removeVersion deletes one major version's files from a location that is this node's, and with the last of them the
// directory or its claim. It ignores the system identifier in a claim, which an upgrade changes.
func (k *Manager) removeVersion(l Link, prefix string) error {
	copied := cloneDirName.MatchString(l.Path)
	// The prefix is just anyVersion, "PG_", if the major version of the data is unknown.
	if o, err := readOwner(l.Path); !copied && (err != nil || prefix == anyVersion || o != k.owner(l, dataDirInfo{system: o.System})) {
		return err
	}
	for _, name := range versionDirs(l, prefix) {
		if err := os.RemoveAll(filepath.Join(l.Path, name)); err != nil {
			return err
		}
	}
	switch {
	case len(versionDirs(l, anyVersion)) > 0:
		return nil
	case copied:
		return os.RemoveAll(l.Path)
	}
	return durable.Remove(ownerFile(l.Path))
}

// RemoveCopies deletes the directories that CreateCloneDir made for a data directory that is only a copy.
func RemoveCopies(pgdata string) error {
	links, err := Links(pgdata)
	for _, l := range links {
		if cloneDirName.MatchString(l.Path) {
			err = errors.Join(err, os.RemoveAll(l.Path))
		}
	}
	return err
}
