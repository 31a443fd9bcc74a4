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

	"github.com/pgquorum/pgquorum/durable"
	"github.com/pgquorum/pgquorum/entrypoint/volume"
)

// Any process of Postgres' user, perhaps in another container, can change the volume at any time. So root does on it only what
// that user cannot do: change the owner of files.

// runAs runs f with the rights of the user, if we are root. So a symbolic link that the user has planted gives access to nothing new.
// Besides, root without CAP_DAC_OVERRIDE cannot write to the user's directories.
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

// dumpable reports whether other processes of our user may look into this one.
func dumpable() bool {
	now, err := unix.PrctlRetInt(unix.PR_GET_DUMPABLE, 0, 0, 0, 0)
	return err == nil && now == 1
}

// setDumpable has to follow each change of the user: the kernel then takes the value of the host's fs.suid_dumpable.
func setDumpable(yes bool) error {
	var value uintptr
	if yes {
		value = 1
	}
	return unix.Prctl(unix.PR_SET_DUMPABLE, value, 0, 0, 0)
}

// makeDir makes a directory and its parents, if they are missing, and gives it to the user.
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

// chown gives a path to the user, with all: everything below it too. It does nothing unless we are root. The group stays the same,
// as with the base image. A path that does not exist is no error.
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
		return nil // a symbolic link leads off the volume, to something that belongs to the user already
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
	entries, err := fs.ReadDir(root.FS(), name)
	if errors.Is(err, fs.ErrPermission) && ownerUID(info) == u.UID {
		return nil // it was his before, and root without CAP_DAC_READ_SEARCH may not look into it
	}
	for _, e := range entries {
		if err := u.chownIn(root, filepath.Join(name, e.Name()), all); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return err
}

// makeDatabaseDirs makes the directories of a database, and gives them to the user. It changes nothing that exists already and belongs
// to him. walDir may be empty.
func (u osUser) makeDatabaseDirs(dataDir, walDir string) error {
	for _, dir := range []string{dataDir, walDir} {
		if dir == "" {
			continue
		}
		if err := errors.Join(u.makeDir(dir, 0o700), u.chown(dir, true)); err != nil {
			return err
		}
	}
	if os.Geteuid() == 0 { // as the base image does; if it fails, Postgres says so itself
		_ = u.makeDir(socketDir, 0o755)
		_ = u.runAs(func() error {
			return errors.Join(os.Chmod(dataDir, 0o700), os.Chmod(socketDir, 0o775|os.ModeSetgid|os.ModeSticky))
		})
	}
	return nil
}

func ownerUID(info fs.FileInfo) int { return int(info.Sys().(*syscall.Stat_t).Uid) }

// openMountRoot opens the mount that a path is on, and names the path in it. No symbolic link leads out of there.
func openMountRoot(path string) (root *os.Root, name string, err error) {
	parent := filepath.Dir(path)
	base, err := volume.Point(parent)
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
