// SPDX-License-Identifier: Apache-2.0

package main

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/tools/needs"
)

// ownVarLib names a directory to mount at /var/lib, because the images' data paths are fixed.
const ownVarLib = "ENTRYPOINT_TEST_VAR_LIB"

const (
	oldDataDir = "/var/lib/postgresql/data"
	newDataDir = "/var/lib/postgresql/17/docker"
)

// mountVarLib is called in the program's process, which has mounts of its own then.
func mountVarLib() {
	if dir := os.Getenv(ownVarLib); dir != "" {
		if err := unix.Mount(dir, "/var/lib", "", unix.MS_BIND, ""); err != nil {
			panic(err)
		}
	}
}

// isolatedNamespace gives a process its own mount namespace and a non-root user, which cannot read every file.
func isolatedNamespace() *syscall.SysProcAttr {
	const postgres = 999
	return &syscall.SysProcAttr{
		Cloneflags: syscall.CLONE_NEWUSER | syscall.CLONE_NEWNS, AmbientCaps: []uintptr{unix.CAP_SYS_ADMIN},
		UidMappings: []syscall.SysProcIDMap{{ContainerID: postgres, HostID: os.Geteuid(), Size: 1}},
		GidMappings: []syscall.SysProcIDMap{{ContainerID: postgres, HostID: os.Getegid(), Size: 1}},
	}
}

// onOldData runs the program on a volume where the official image of 17 has left data, in a directory with this mode.
// It returns the PGDATA that the image's entrypoint was given.
func onOldData(t *testing.T, mode os.FileMode, args ...string) (pgdata, output string, err error) {
	t.Helper()
	probe := exec.Command("unshare", "--mount", "true")
	probe.SysProcAttr = isolatedNamespace()
	if err := probe.Run(); err != nil {
		needs.Missing(t, "a process cannot have mounts of its own here: %v", err)
	}
	dir, lib := fakeImage(t, `echo "$PGDATA"`), t.TempDir()
	old := filepath.Join(lib, strings.TrimPrefix(oldDataDir, "/var/lib"))
	if err := errors.Join(os.MkdirAll(old, 0o700), os.WriteFile(filepath.Join(old, "PG_VERSION"), []byte("17\n"), 0o600), os.Chmod(old, mode)); err != nil {
		t.Fatal(err)
	}
	server := filepath.Join(dir, "postgres")
	if err := errors.Join(os.Remove(server), os.WriteFile(server, []byte("#!/bin/sh\necho 'postgres (PostgreSQL) 17.1'\n"), 0o755)); err != nil {
		t.Fatal(err)
	}
	defer os.Chmod(old, 0o700) // or it could not be removed
	cmd, stderr := runProgram(t, dir, args...)
	cmd.Env, cmd.SysProcAttr = append(cmd.Env, ownVarLib+"="+lib, "PGDATA="+newDataDir), isolatedNamespace()
	out, err := cmd.Output()
	return strings.TrimSpace(string(out)), stderr.String(), err
}

// TestWhoGetsOldData: any command that starts the server gets the existing data as PGDATA. A shell keeps the default,
// into which a user may restore a backup.
func TestWhoGetsOldData(t *testing.T) {
	script := filepath.Join(t.TempDir(), "start.sh")
	if err := os.WriteFile(script, []byte("#!/bin/sh\nexec docker-entrypoint.sh postgres\n"), 0o700); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		args []string
		want string
	}{
		{[]string{"postgres"}, oldDataDir},
		{[]string{"sh", "-c", "update-ca-certificates && exec docker-entrypoint.sh postgres"}, oldDataDir},
		{[]string{script}, oldDataDir},
		{[]string{"bash"}, newDataDir},
	} {
		if got, output, err := onOldData(t, 0o700, c.args...); got != c.want || err != nil {
			t.Errorf("%q has PGDATA=%s, want %s; %v %s", c.args, got, c.want, err, output)
		}
	}
}

// TestUnreadableOldData: the image's entrypoint would begin an empty database beside data that belongs to another user.
func TestUnreadableOldData(t *testing.T) {
	got, output, err := onOldData(t, 0, "postgres")
	if got != "" || err == nil || !strings.Contains(output, oldDataDir) || !strings.Contains(output, "Give these files to the user") {
		t.Errorf("the entrypoint runs with PGDATA=%q; %v %s", got, err, output)
	}
}
