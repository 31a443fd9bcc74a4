// SPDX-License-Identifier: Apache-2.0

package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

const (
	runtimeDir = "/run/pgquorum"
	socketDir  = "/var/run/postgresql" // the base image's
)

// socketDirs are the candidates for the socket directory of a container without Postgres. The last is writable even
// with a read-only root file system.
var socketDirs = []string{runtimeDir, filepath.Join(socketDir, "pgquorum"), "/dev/shm/pgquorum"}

// tryRunDir chooses a directory for the sockets, and reports whether it can be used.
func (m *member) tryRunDir(dir string) bool {
	m.runDir = dir
	return m.user.makeDir(dir, 0o700) == nil && m.user.runAs(func() error { return checkWritable(dir) }) == nil
}

// chooseSocketDir picks the socket directory of a container without Postgres.
func (m *member) chooseSocketDir() error {
	dirs := socketDirs
	if m.cfg.InPlace && sharesSocket() { // other containers must not reach the socket of the commands
		dirs = slices.DeleteFunc(slices.Clone(dirs), func(dir string) bool { return filepath.Dir(dir) == socketDir })
	}
	if !slices.ContainsFunc(dirs, m.tryRunDir) {
		return fmt.Errorf("none of %s can be written: mount a tmpfs at /run", strings.Join(dirs, ", "))
	}
	return nil
}

// checkWritable returns an error if files cannot be created in a directory.
func checkWritable(dir string) error {
	f, err := os.CreateTemp(dir, ".probe-")
	if err != nil {
		return err
	}
	return errors.Join(f.Close(), os.Remove(f.Name()))
}
