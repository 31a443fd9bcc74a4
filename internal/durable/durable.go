// SPDX-License-Identifier: Apache-2.0

package durable

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"
)

// tempSuffix marks a file that was not finished.
const tempSuffix = ".tmp"

// fileMode keeps our files private to their owner.
const fileMode = 0o600

// WriteFile replaces the content of path. Readers see the old content or the new one, also after a crash.
func WriteFile(path string, data []byte) error {
	temp := path + tempSuffix
	if err := writeSynced(temp, data); err != nil {
		_ = os.Remove(temp)
		return fmt.Errorf("write %s: %w", path, err)
	}
	if err := Rename(temp, path); err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	return nil
}

func writeSynced(path string, data []byte) error {
	if err := os.Remove(path); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, fileMode)
	if err != nil {
		return err
	}
	_, err = f.Write(data)
	if err == nil {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}

// Rewrite is WriteFile for a small file that must be writable on a full disk. The previous content stays beside it, and
// the next write reuses its blocks.
func Rewrite(path string, data []byte) error {
	err := writeAndExchange(path, tempSuffix, data, (*os.File).Sync)
	if err == nil {
		err = SyncDir(filepath.Dir(path))
	}
	if err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	return nil
}

// Replace atomically replaces a file, even on a full disk. It syncs nothing: after a crash of the host the
// file may hold anything. Use it only for files that are written again at every start.
func Replace(path string, data []byte) error {
	return writeAndExchange(path, ".new", data, func(*os.File) error { return nil })
}

// writeAndExchange writes a sibling of path and exchanges the two atomically.
func writeAndExchange(path, suffix string, data []byte, sync func(*os.File) error) error {
	other := path + suffix
	if err := overwrite(other, data, sync); err != nil {
		return err
	}
	err := unix.Renameat2(unix.AT_FDCWD, other, unix.AT_FDCWD, path, unix.RENAME_EXCHANGE)
	if err == nil {
		return nil
	}
	first := errors.Is(err, os.ErrNotExist)
	if err := os.Rename(other, path); err != nil || !first { // some file systems cannot exchange files
		return err
	}
	_ = overwrite(other, data, sync) // allocate the blocks for the next write
	return nil
}

// overwrite writes in place, reusing the file's blocks.
func overwrite(path string, data []byte, sync func(*os.File) error) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE, fileMode)
	if err != nil {
		return err
	}
	if _, err = f.Write(data); err == nil {
		err = f.Truncate(int64(len(data)))
	}
	if err == nil {
		err = sync(f)
	}
	return errors.Join(err, f.Close())
}

// Rename renames a file or directory and makes that durable, in both directories if there are two.
func Rename(from, to string) error {
	if err := os.Rename(from, to); err != nil {
		return err
	}
	err := SyncDir(filepath.Dir(to))
	if dir := filepath.Dir(from); err == nil && dir != filepath.Dir(to) {
		err = SyncDir(dir)
	}
	return err
}

// Move renames a file, or copies it if the target is on another file system.
func Move(from, to string) error {
	if err := os.Rename(from, to); !errors.Is(err, unix.EXDEV) {
		return err
	}
	err := Copy(from, to+tempSuffix)
	if err == nil {
		err = Rename(to+tempSuffix, to)
	}
	if err != nil {
		return errors.Join(err, os.RemoveAll(to+tempSuffix))
	}
	return os.Remove(from)
}

// Copy copies a file durably.
func Copy(from, to string) error {
	in, err := os.Open(from)
	if err != nil {
		return err
	}
	defer in.Close()
	out, err := os.OpenFile(to, os.O_CREATE|os.O_WRONLY|os.O_TRUNC, fileMode)
	if err != nil {
		return err
	}
	if _, err = io.Copy(out, in); err == nil {
		err = out.Sync()
	}
	return errors.Join(err, out.Close())
}

// Remove removes files or empty directories and makes that durable. A missing one is not an error.
func Remove(paths ...string) error {
	var dirs []string
	for _, path := range paths {
		err := os.Remove(path)
		if errors.Is(err, os.ErrNotExist) {
			continue
		}
		if err != nil {
			return err
		}
		if dir := filepath.Dir(path); !slices.Contains(dirs, dir) {
			dirs = append(dirs, dir)
		}
	}
	for _, dir := range dirs {
		if err := SyncDir(dir); err != nil {
			return err
		}
	}
	return nil
}

// Mkdir durably creates a directory, with exactly the mode perm, and its missing parents with mode 0755. An existing
// one is not an error, and keeps its mode.
func Mkdir(path string, perm os.FileMode) error {
	info, err := os.Stat(path)
	if err == nil && info.IsDir() {
		return nil
	}
	if err == nil {
		return fmt.Errorf("make directory %s: a file of that name exists", path)
	}
	if parent := filepath.Dir(path); parent != path {
		if err := Mkdir(parent, 0o755); err != nil {
			return err
		}
	}
	if err := os.Mkdir(path, perm); err != nil {
		return fmt.Errorf("make directory: %w", err)
	}
	if err := os.Chmod(path, perm); err != nil { // the umask may have cleared bits
		return fmt.Errorf("make directory: %w", err)
	}
	return SyncDir(filepath.Dir(path))
}

// SyncDir fsyncs a directory, which makes its entries durable.
func SyncDir(path string) error {
	d, err := os.Open(path)
	if err != nil {
		return fmt.Errorf("sync directory: %w", err)
	}
	if err := errors.Join(d.Sync(), d.Close()); err != nil {
		return fmt.Errorf("sync directory %s: %w", path, err)
	}
	return nil
}

// Sync makes files or directories durable that another program has written, with their entries. It passes over those that
// are missing or unreadable, and file systems that have nothing to sync.
func Sync(paths ...string) error {
	all := slices.Clone(paths)
	for _, path := range paths {
		all = append(all, filepath.Dir(path))
	}
	slices.Sort(all)
	for _, path := range slices.Compact(all) {
		f, err := os.OpenFile(path, os.O_RDONLY|unix.O_NONBLOCK, 0) // it may be a pipe
		if namesNoReadableFile(err) {
			continue
		}
		if err != nil {
			return err
		}
		if err := errors.Join(f.Sync(), f.Close()); err != nil && !errors.Is(err, unix.EINVAL) && !errors.Is(err, unix.EROFS) {
			return err
		}
	}
	return nil
}

// namesNoReadableFile tells an error that lies in the path, which a user may have written, from a failure of the machine.
func namesNoReadableFile(err error) bool {
	const socket = unix.ENXIO
	var code unix.Errno
	return errors.As(err, &code) &&
		slices.Contains([]unix.Errno{unix.ENOENT, unix.ENOTDIR, unix.ELOOP, unix.ENAMETOOLONG, unix.EINVAL, unix.EACCES, unix.EPERM, socket}, code)
}

// SyncVolume syncs the whole file system that holds a directory.
func SyncVolume(path string) error {
	d, err := os.Open(path)
	if err != nil {
		return fmt.Errorf("sync volume: %w", err)
	}
	if err := errors.Join(unix.Syncfs(int(d.Fd())), d.Close()); err != nil {
		return fmt.Errorf("sync volume of %s: %w", path, err)
	}
	return nil
}
