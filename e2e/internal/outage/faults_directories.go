// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package outage

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
	"syscall"

	"github.com/pgquorum/pgquorum/e2e/docker"
)

// directoryDepth reaches from a volume to the directories in PGDATA.
const directoryDepth = 3

// directoryFaults make each writable mount of the container read-only, and each directory near its top.
func directoryFaults(_ context.Context, on target) (all []fault, err error) {
	mounts, err := writableMounts(on)
	if err != nil {
		return nil, err
	}
	for _, mount := range mounts {
		for _, dir := range directoriesIn(on, mount) {
			apply := func(ctx context.Context, later *undoList) error { return makeReadOnly(ctx, on, mount, dir, later) }
			all = append(all, fault{"directory", strings.ReplaceAll(path.Join(mount, dir)[1:], "/", "."), on, apply})
		}
	}
	return all, nil
}

// writableMounts leaves out the image, which the shipped compose file has read-only anyway, and the kernel's interfaces.
func writableMounts(on target) (points []string, err error) {
	table, err := os.ReadFile(on.proc("mounts"))
	if err != nil {
		return nil, err
	}
	for line := range strings.Lines(string(table)) {
		fields := strings.Fields(line)
		point, options := fields[1], strings.Split(fields[3], ",")
		top, _, _ := strings.Cut(point[1:], "/")
		isOwn := point == "/dev/shm" || !slices.Contains([]string{"", "dev", "proc", "sys"}, top)
		if isOwn && slices.Contains(options, "rw") {
			points = append(points, point)
		}
	}
	return points, nil
}

// directoriesIn returns paths relative to the mount, and none for a mounted file. The backups count as one directory: they
// are not on the way of a client, and their names differ from run to run.
func directoriesIn(on target, mount string) (dirs []string) {
	_ = fs.WalkDir(os.DirFS(on.proc("root"+mount)), ".", func(dir string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.IsDir() {
			return nil //nolint:nilerr // it has just been deleted
		}
		dirs = append(dirs, dir)
		if strings.Count(dir, "/")+1 == directoryDepth || strings.Contains(mount, "backup") {
			return fs.SkipDir
		}
		return nil
	})
	return dirs
}

// makeReadOnly makes a directory immutable, with all that it holds. Unlike a read-only mount, that also stops writes to open
// files, and outlasts a restart of the container.
func makeReadOnly(ctx context.Context, on target, mount, dir string, later *undoList) error {
	volume, err := os.Open(on.proc("root" + mount)) // it stays in reach when the container is gone
	if err != nil {
		return err
	}
	top := fmt.Sprintf("/proc/%d/fd/%d/", os.Getpid(), volume.Fd())
	chattr := func(ctx context.Context, flag, dir string) {
		// It fails for files that vanish meanwhile, and for those that are mounted read-only. A write shows the effect.
		_, _ = docker.Run(ctx, nil, "find", top+dir, "-xdev", "(", "-type", "d", "-o", "-type", "f", ")", "-exec", "chattr", flag, "{}", "+")
	}
	write := func(dir string) error {
		probe := top + dir + "/probe"
		err := os.WriteFile(probe, nil, 0o600)
		if err != nil {
			return err
		}
		return os.Remove(probe)
	}
	later.add(func(ctx context.Context) error {
		defer volume.Close()
		chattr(ctx, "-i", ".") // the node may have moved the directory's parent
		return write(".")
	})
	chattr(ctx, "+i", dir)
	err = write(dir)
	switch {
	case errors.Is(err, syscall.EPERM):
		return nil
	case errors.Is(err, fs.ErrNotExist):
		return errGone
	}
	return fmt.Errorf("a write ends with: %w", err)
}
