// SPDX-License-Identifier: Apache-2.0

package main

import (
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/tools/needs"
)

// The postgres user can replace files on the volume with symbolic links at any time. Root chowns nothing through them.
func TestPlantedLinks(t *testing.T) {
	needs.Declare(t, needs.Root)
	dir := t.TempDir()
	volume, outside := filepath.Join(dir, "volume"), filepath.Join(dir, "outside")
	err := errors.Join(
		os.MkdirAll(filepath.Join(outside, "docker"), 0o755), os.WriteFile(filepath.Join(outside, "passwd"), nil, 0o644),
		os.MkdirAll(filepath.Join(volume, "data"), 0o755), os.WriteFile(filepath.Join(volume, "data", "PG_VERSION"), nil, 0o644),
		os.Symlink(outside, filepath.Join(volume, "18")), os.Symlink(filepath.Join(outside, "passwd"), filepath.Join(volume, "data", "link")),
		os.Symlink(filepath.Join(outside, "new"), filepath.Join(volume, "data", "lock")),
	)
	if err != nil {
		t.Fatal(err)
	}
	u := osUser{Name: "somebody", UID: 12345, GID: 12345}
	root, err := os.OpenRoot(volume)
	if err != nil {
		t.Fatal(err)
	}
	defer root.Close()
	if err := u.chownIn(root, "18/docker", true); err == nil {
		t.Error("a link that leads off the volume was followed")
	}
	if err := u.chownIn(root, "data", true); err != nil {
		t.Error(err)
	}
	if err := u.runAs(func() error { return os.WriteFile(filepath.Join(volume, "data", "lock"), nil, 0o600) }); !errors.Is(err, os.ErrPermission) {
		t.Errorf("a file made through a link, as the user: %v", err)
	}
	for path, want := range map[string]int{
		filepath.Join(volume, "data"): u.UID, filepath.Join(volume, "data", "PG_VERSION"): u.UID,
		outside: 0, filepath.Join(outside, "docker"): 0, filepath.Join(outside, "passwd"): 0,
	} {
		info, err := os.Stat(path)
		if err != nil {
			t.Fatal(err)
		}
		if ownerUID(info) != want {
			t.Errorf("%s belongs to %d, not %d", path, ownerUID(info), want)
		}
	}
	if os.Geteuid() != 0 || os.Getegid() != 0 {
		t.Error("root is not root any more")
	}
}

// A directory may be several levels below what root's volume has. The user can write to it.
func TestMissingParents(t *testing.T) {
	needs.Declare(t, needs.Root)
	u, top := osUser{Name: "somebody", UID: 12345, GID: 12345}, t.TempDir()
	dir := filepath.Join(top, "18", "main", "data")
	if err := errors.Join(os.Chmod(filepath.Dir(top), 0o755), os.Chmod(top, 0o755), u.makeDir(dir, 0o700)); err != nil {
		t.Fatal(err)
	}
	if err := u.runAs(func() error { return os.WriteFile(filepath.Join(dir, "PG_VERSION"), nil, 0o600) }); err != nil {
		t.Error(err)
	}
}

// TestPartialChown: an earlier start chowned a directory but not its contents. If the next one cannot either, it reports
// that.
func TestPartialChown(t *testing.T) {
	needs.Declare(t, needs.Root)
	u, dir := osUser{Name: "somebody", UID: 12345, GID: 12345}, t.TempDir()
	if err := errors.Join(os.WriteFile(filepath.Join(dir, "PG_VERSION"), nil, 0o600), os.Chown(dir, u.UID, -1), os.Chmod(dir, 0o700)); err != nil {
		t.Fatal(err)
	}
	lacking := func(capabilities uint32) error {
		got := make(chan error)
		go func() {
			runtime.LockOSThread() // the thread ends with this function
			head, have := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, [2]unix.CapUserData{}
			err := unix.Capget(&head, &have[0])
			have[0].Effective &^= capabilities
			if err := errors.Join(err, unix.Capset(&head, &have[0])); err != nil {
				t.Error(err)
			}
			got <- u.chown(dir, true)
		}()
		return <-got
	}
	if err := lacking(1 << unix.CAP_CHOWN); !errors.Is(err, os.ErrPermission) {
		t.Errorf("a file that cannot be given: %v", err)
	}
	if err := lacking(1<<unix.CAP_DAC_OVERRIDE | 1<<unix.CAP_DAC_READ_SEARCH); err != nil {
		t.Errorf("a directory of the user, into which root may not look: %v", err)
	}
}

// TestReplacedRelationFile: root has replaced a table's file, and Postgres has made a checkpoint since. The base image's start
// repairs that file, although its directory is the user's and older than pg_control.
func TestReplacedRelationFile(t *testing.T) {
	needs.Declare(t, needs.Root)
	u, dir := osUser{Name: "somebody", UID: 12345, GID: 12345}, t.TempDir()
	database, control := filepath.Join(dir, "base", "5"), filepath.Join(dir, "global", "pg_control")
	table, checkpoint := filepath.Join(database, "16384"), time.Now().Add(time.Hour)
	err := errors.Join(os.MkdirAll(database, 0o700), os.Mkdir(filepath.Dir(control), 0o700), os.WriteFile(control, nil, 0o600),
		u.chown(dir, true), os.WriteFile(table, nil, 0o600), os.Chtimes(control, checkpoint, checkpoint))
	if err := errors.Join(err, u.chown(dir, true)); err != nil {
		t.Fatal(err)
	}
	info, err := os.Stat(table)
	if err != nil {
		t.Fatal(err)
	}
	if ownerUID(info) != u.UID {
		t.Errorf("the file belongs to %d, not %d", ownerUID(info), u.UID)
	}
}

// TestDumpable: the kernel resets the dumpable flag at each change of UID. We restore it.
func TestDumpable(t *testing.T) {
	needs.Declare(t, needs.Root)
	for _, want := range []int{0, 1} {
		if err := unix.Prctl(unix.PR_SET_DUMPABLE, uintptr(want), 0, 0, 0); err != nil {
			t.Fatal(err)
		}
		var during, after int
		err := osUser{UID: 12345, GID: 12345}.runAs(func() (err error) {
			during, err = unix.PrctlRetInt(unix.PR_GET_DUMPABLE, 0, 0, 0, 0)
			return err
		})
		if after, _ = unix.PrctlRetInt(unix.PR_GET_DUMPABLE, 0, 0, 0, 0); err != nil || during != 0 || after != want {
			t.Errorf("it was %d, is %d as the user, and %d afterwards: %v", want, during, after, err)
		}
	}
}
