// SPDX-License-Identifier: Apache-2.0

package scaffold

// The provider of a pasted file fills a volume that a running database may have. So each version of the program has a directory of its
// own, which stays while it runs, and only links are replaced.

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"runtime/debug"
	"time"

	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/internal/fsinfo"
	"github.com/pgquorum/pgquorum/internal/poll"
	"github.com/pgquorum/pgquorum/setup/swap"
)

const (
	// marksDir is a file system that each start of a container finds empty.
	marksDir = "/dev/shm"
	// The marks say that the volume is filled, and that a health check has reported it.
	providedMark, reportedMark = "pgquorum-provided", "pgquorum-reported"
	// checkPause is the real interval of the health check. After docker unpause, the provider is unhealthy for so long.
	checkPause = 5 * time.Second
	// versionPrefix and a checksum name the directory of a version.
	versionPrefix = ".pgquorum-"
)

// Provide implements the hidden command provide: it fills the volume, and waits for the end of ctx. With --check, it is the health check.
func Provide(ctx context.Context, args []string) error {
	if len(args) == 1 && args[0] == "--check" {
		return checkProvided(ctx, marksDir)
	}
	if len(args) > 0 {
		return fmt.Errorf("unexpected argument %q", args[0])
	}
	if err := fillVolume(swap.ProviderMount, "/proc/self/exe"); err != nil {
		return err
	}
	if err := os.WriteFile(path.Join(marksDir, providedMark), nil, 0o644); err != nil {
		return err
	}
	debug.FreeOSMemory()
	<-ctx.Done()
	return nil
}

// checkProvided sets its own pace. Docker waits one interval before the first check, which delays the database, and only version 25
// knows start_interval. So the interval is tiny, the first check ends as soon as the volume is filled, and each later one pauses.
func checkProvided(ctx context.Context, marks string) error {
	if fsinfo.HasEntry(path.Join(marks, reportedMark)) {
		poll.Sleep(ctx, checkPause)
		return nil
	}
	for !fsinfo.HasEntry(path.Join(marks, providedMark)) {
		if !poll.Sleep(ctx, 20*time.Millisecond) {
			return ctx.Err()
		}
	}
	return os.WriteFile(path.Join(marks, reportedMark), nil, 0o644)
}

func fillVolume(dir, programFile string) error {
	program, err := os.ReadFile(programFile)
	if err != nil {
		return err
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close() //nolint:errcheck // each file was synced
	sum := sha256.Sum256(program)
	version := fmt.Sprintf("%s%x", versionPrefix, sum[:4])
	provided := path.Join(version, swap.ProgramFile)
	w := writer{root: root, uid: -1, gid: -1}
	for _, f := range []file{
		{path: version, mode: fs.ModeDir | 0o755},
		{path: provided, text: string(program), mode: 0o755, keepText: true},
	} {
		if err := w.replace(f); err != nil {
			return err
		}
	}
	if err := durable.Sync(path.Join(dir, provided), path.Join(dir, version)); err != nil { // no link may survive a crash without it
		return err
	}
	// The script needs the first link. Without the last, the container runs its plain server.
	err = replaceLink(root, swap.ProgramFile, provided)
	if err == nil {
		err = w.replace(file{path: swap.ScriptFile, text: swap.ProvidedScript(), mode: 0o755})
	}
	if err == nil {
		err = replaceLink(root, "postgres", swap.ProgramFile)
	}
	if err == nil {
		err = durable.SyncDir(dir)
	}
	if err != nil {
		return err
	}
	return removeIdleVersions(root, version)
}

func replaceLink(root *os.Root, name, target string) error {
	partial := name + ".partial"
	_ = root.Remove(partial) // of an interrupted run; if it stays, Symlink fails
	if err := root.Symlink(target, partial); err != nil {
		return err
	}
	return root.Rename(partial, name)
}

// removeIdleVersions needs to keep none for a stopped container, which follows the links at its next start.
func removeIdleVersions(root *os.Root, current string) error {
	versions, err := fs.Glob(root.FS(), versionPrefix+"*")
	for _, version := range versions {
		if version != current && !isRunning(root, path.Join(version, swap.ProgramFile)) {
			err = errors.Join(err, root.RemoveAll(version))
		}
	}
	return err
}
