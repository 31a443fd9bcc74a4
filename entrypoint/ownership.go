// SPDX-License-Identifier: Apache-2.0

package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/volume"
)

// Any process of the postgres user, perhaps in another container, can change the volume at any time. So root does only
// one thing there that the user cannot: chown.

// runAs runs f with the user's privileges, if we are root. A symbolic link that the user has planted then gains
// nothing. Also, root without CAP_DAC_OVERRIDE cannot write to the user's directories.
func (u osUser) runAs(f func() error) error {
	if os.Geteuid() != 0 {
		return f()
	}
	group, visible := os.Getegid(), dumpable()
	groups, err := syscall.Getgroups()
	if err == nil {
		err = errors.Join(syscall.Setgroups(u.Groups), syscall.Setresgid(-1, u.GID, -1), syscall.Setresuid(-1, u.UID, -1), setDumpable(false))
	}
	if err == nil {
		err = f()
	}
	back := errors.Join(syscall.Setresuid(-1, 0, -1), syscall.Setresgid(-1, group, -1), syscall.Setgroups(groups), setDumpable(visible))
	if back != nil {
		return fmt.Errorf("be root again after acting as user %s: %w", u.Name, back)
	}
	return err
}

// dumpable reports whether other processes of our user may inspect this one (PR_GET_DUMPABLE).
func dumpable() bool {
	now, err := unix.PrctlRetInt(unix.PR_GET_DUMPABLE, 0, 0, 0, 0)
	return err == nil && now == 1
}

// setDumpable must follow each change of UID, which resets the flag to the host's fs.suid_dumpable.
func setDumpable(yes bool) error {
	var value uintptr
	if yes {
		value = 1
	}
	return unix.Prctl(unix.PR_SET_DUMPABLE, value, 0, 0, 0)
}

// makeDir creates a directory and its missing parents, and chowns it to the user.
func (u osUser) makeDir(path string, perm os.FileMode) error {
	err := u.runAs(func() error { return durable.Mkdir(path, perm) })
	if os.Geteuid() != 0 {
		return err
	}
	if err != nil { // its parent does not belong to the user, as on a new volume
		if err := u.mkdirAllAsRoot(path, perm); err != nil {
			return err
		}
		if err := durable.SyncDir(filepath.Dir(path)); err != nil {
			return fmt.Errorf("make directory %s: %w", path, err)
		}
	}
	return u.chown(path, false)
}

// chown makes the user the owner of a path, recursively if all is set. It does nothing unless we are root. The group is
// kept, as in the base image. A missing path is not an error.
func (u osUser) chown(path string, all bool) error {
	if os.Geteuid() != 0 || path == "" {
		return nil
	}
	root, name, err := openMountRoot(path)
	reached := false
	if err == nil {
		_, err = root.Lstat(name)
		if reached = err == nil; reached {
			err = u.chownIn(root, name, all)
		}
		err = errors.Join(err, root.Close())
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if info, there := os.Stat(path); err != nil && !reached && there == nil && ownerUID(info) == u.UID {
		return nil // a symbolic link to something off the volume that the user already owns
	}
	if err != nil {
		return fmt.Errorf("give %s to user %s: %w", path, u.Name, err)
	}
	return nil
}

func (u osUser) chownIn(root *os.Root, name string, all bool) error {
	info, err := root.Lstat(name)
	if err == nil && ownerUID(info) != u.UID {
		err = root.Lchown(name, u.UID, -1)
	}
	if err != nil || !all || !info.IsDir() {
		return err
	}
	dir, names, err := openListed(root, name)
	if errors.Is(err, fs.ErrPermission) && ownerUID(info) == u.UID {
		return nil // the user owned it already, and root without CAP_DAC_READ_SEARCH cannot list it
	}
	if err != nil {
		return err
	}
	defer func() { _ = dir.Close() }() // it was only read
	for _, entry := range names {
		if err := u.chownIn(dir, entry, all); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("in %s: %w", name, err)
		}
	}
	return nil
}

// openListed opens a directory as a root of its own, in which an entry costs one system call and not one for each level.
func openListed(root *os.Root, name string) (dir *os.Root, names []string, err error) {
	if dir, err = root.OpenRoot(name); err != nil {
		return nil, nil, err
	}
	f, err := dir.Open(".")
	if err == nil {
		names, err = f.Readdirnames(-1)
		_ = f.Close() // it was only read
	}
	if err != nil {
		return nil, nil, errors.Join(err, dir.Close())
	}
	return dir, names, nil
}

// makeDatabaseDirs creates the data and WAL directories and chowns them to the user. It leaves alone what the user
// already owns. walDir may be empty.
func (u osUser) makeDatabaseDirs(dataDir, walDir string) error {
	for _, dir := range []string{dataDir, walDir} {
		if dir == "" {
			continue
		}
		if err := errors.Join(u.makeDir(dir, 0o700), u.chown(dir, true)); err != nil {
			return err
		}
	}
	if os.Geteuid() == 0 { // as the base image does; Postgres reports any failure
		_ = u.makeDir(socketDir, 0o755)
		_ = u.runAs(func() error {
			return errors.Join(os.Chmod(dataDir, 0o700), os.Chmod(socketDir, 0o775|os.ModeSetgid|os.ModeSticky))
		})
	}
	return nil
}

func ownerUID(info fs.FileInfo) int { return int(info.Sys().(*syscall.Stat_t).Uid) }

// openMountRoot opens the mount that contains a path, and returns the path relative to it. Symbolic links cannot escape
// that root.
func openMountRoot(path string) (root *os.Root, name string, err error) {
	parent := filepath.Dir(path)
	base, err := volume.MountPointOf(parent)
	if err != nil {
		return nil, "", err
	}
	if base == "/" { // no other container has these files, and paths such as /var/run lead through links
		base = parent
		for _, err := os.Stat(base); errors.Is(err, fs.ErrNotExist); _, err = os.Stat(base) {
			base = filepath.Dir(base)
		}
	}
	if name, err = filepath.Rel(base, path); err == nil {
		root, err = os.OpenRoot(base)
	}
	return root, name, err
}
