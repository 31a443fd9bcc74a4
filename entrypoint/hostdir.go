// SPDX-License-Identifier: Apache-2.0

package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/entrypoint/volume"
)

// A directory of the host may have any owner and mode, and root may be without CAP_DAC_OVERRIDE. The code here changes as little
// of such a directory as it can, and never opens it to more users of the host.

// mkdirAllAsRoot makes a directory and its missing parents as root, and lets the user pass through all that are on its mount.
func (u osUser) mkdirAllAsRoot(path string, perm os.FileMode) error {
	root, name, err := openMountRoot(path)
	if err != nil {
		return err
	}
	defer func() { _ = root.Close() }() // nothing is written through it
	mounted, at := volume.Mounted(root.Name()) && root.Name() != "/", "."
	for part := range strings.SplitSeq(name, "/") {
		if mounted {
			if err := u.ensureTraversable(root, at); err != nil {
				return err
			}
		}
		mode := os.FileMode(0o755) // the user must be able to pass through the parents
		if at = filepath.Join(at, part); at == name {
			mode = perm
		}
		if err := mkdirIn(root, at, mode); err != nil && !errors.Is(err, fs.ErrExist) {
			return fmt.Errorf("make directory %s: %w", filepath.Join(root.Name(), at), err)
		}
	}
	return nil
}

// ensureTraversable gives a directory to the user if he cannot pass through it, as the base image does with a data directory.
func (u osUser) ensureTraversable(root *os.Root, name string) error {
	path := filepath.Join(root.Name(), name)
	if u.runAs(func() error { return unix.Stat(path+"/.", new(unix.Stat_t)) }) == nil {
		return nil
	}
	info, err := root.Stat(name)
	if err == nil {
		err = root.Lchown(name, u.UID, -1)
	}
	if err == nil && info.Mode()&0o700 != 0o700 {
		err = root.Chmod(name, info.Mode()|0o700)
	}
	if err != nil {
		return fmt.Errorf("user %s cannot enter %s: on the host, run chown %d on the directory that is mounted there: %w", u.Name, path, u.UID, err)
	}
	return nil
}

// mkdirIn makes a directory. Where root may not, it does so as the owner of the parent, who keeps the parent as it is.
func mkdirIn(root *os.Root, name string, perm os.FileMode) error {
	err := root.Mkdir(name, perm)
	parent := filepath.Dir(name)
	info, unknown := root.Stat(parent)
	if !errors.Is(err, fs.ErrPermission) || unknown != nil {
		return err
	}
	if info.Mode()&0o300 != 0o300 {
		if err := root.Chmod(parent, info.Mode()|0o300); err != nil {
			return err
		}
		defer func() { _ = root.Chmod(parent, info.Mode()) }() // if this fails, the owner has a right that he could give himself
	}
	his := osUser{Name: fmt.Sprint(ownerUID(info)), UID: ownerUID(info), GID: int(info.Sys().(*syscall.Stat_t).Gid)}
	return his.runAs(func() error { return root.Mkdir(name, perm) })
}

// ensureOwnerAccess gives the owner of a directory all rights in it, if he lacks one.
func ensureOwnerAccess(path string) error {
	info, err := os.Stat(path)
	if err != nil || info.Mode()&0o700 == 0o700 {
		return err
	}
	return os.Chmod(path, info.Mode()|0o700)
}
