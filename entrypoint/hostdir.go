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

	"github.com/pgquorum/pgquorum/volume"
)

// A bind-mounted host directory may have any owner and mode, and root may lack CAP_DAC_OVERRIDE. This file changes as
// little of it as possible, and never opens it to more users of the host.

// mkdirAllAsRoot creates a directory and its missing parents as root, and lets the user traverse those on its mount.
func (u osUser) mkdirAllAsRoot(path string, perm os.FileMode) error {
	root, name, err := openMountRoot(path)
	if err != nil {
		return err
	}
	defer func() { _ = root.Close() }() // nothing is written through it
	mounted, at := volume.IsMountPoint(root.Name()) && root.Name() != "/", "."
	for part := range strings.SplitSeq(name, "/") {
		if mounted {
			if err := u.ensureTraversable(root, at); err != nil {
				return err
			}
		}
		mode := os.FileMode(0o755) // the user must be able to traverse the parents
		if at = filepath.Join(at, part); at == name {
			mode = perm
		}
		if err := mkdirIn(root, at, mode); err != nil && !errors.Is(err, fs.ErrExist) {
			return fmt.Errorf("make directory %s: %w", filepath.Join(root.Name(), at), err)
		}
	}
	return nil
}

// ensureTraversable chowns a directory to the user if the user cannot traverse it, as the base image does with PGDATA.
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

// mkdirIn creates a directory. If root may not, it acts as the parent's owner and leaves the parent unchanged.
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
		// On failure the owner keeps a permission it could grant itself.
		defer func() { _ = root.Chmod(parent, info.Mode()) }()
	}
	parentOwner := osUser{Name: fmt.Sprint(ownerUID(info)), UID: ownerUID(info), GID: int(info.Sys().(*syscall.Stat_t).Gid)}
	return parentOwner.runAs(func() error { return root.Mkdir(name, perm) })
}

// ensureOwnerAccess adds any missing owner permissions (u+rwx) to a directory.
func ensureOwnerAccess(path string) error {
	info, err := os.Stat(path)
	if err != nil || info.Mode()&0o700 == 0o700 {
		return err
	}
	return os.Chmod(path, info.Mode()|0o700)
}
