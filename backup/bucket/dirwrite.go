// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/pgquorum/pgquorum/internal/fsinfo"
)

// A directory must behave like an object store, although several nodes write to it and any may crash. So an object is
// written and fsynced under a temporary name, and then gets its own: by a rename, or by a hard link if it must not
// replace another. Files have no metadata header, so its checksum goes into a hidden file beside it.
//
// The file system must rename atomically, honour fsync and preserve modification times, as NFS and CIFS do. Without
// hard links, two concurrent writers of one new key may both succeed.

const (
	tempDir        = ".unfinished"
	abandonedAfter = 24 * time.Hour // a file untouched for so long has no writer any more
)

func (d *dirBucket) put(ctx context.Context, key string, r io.Reader, o Options) error {
	target := d.path(key)
	old, err := os.Lstat(target)
	if err == nil && o.Once {
		return ErrExists
	}
	temp, err := d.writeTemp(ctx, r, o.Size)
	if err != nil {
		return err
	}
	defer func() { _ = os.Remove(temp) }() // gone already after a rename
	info, err := os.Lstat(temp)
	if err == nil {
		err = o.Turn.Wait(ctx)
	}
	if err != nil {
		return err
	}
	if err := makeDirs(d.root, filepath.Dir(target)); err != nil {
		return err
	}
	// The checksum file comes first, and its name holds the object's mtime. So an object has its own checksum or none,
	// despite crashes and races.
	sum := sumFile(target, info)
	if o.Sum != "" {
		if err := writeSynced(sum, strings.NewReader(o.Sum)); err != nil {
			return err
		}
	}
	if err := publish(temp, target, o.Once); err != nil {
		_ = os.Remove(sum)
		return err
	}
	if old != nil {
		_ = os.Remove(sumFile(target, old))
	}
	return syncDir(filepath.Dir(target))
}

// sumFile returns the path of an object's checksum file.
func sumFile(path string, info fs.FileInfo) string {
	return filepath.Join(filepath.Dir(path), fmt.Sprintf(".%s.%x.sum", filepath.Base(path), info.ModTime().UnixMicro()))
}

// writeTemp writes a complete temporary file and returns its path.
func (d *dirBucket) writeTemp(ctx context.Context, r io.Reader, size int64) (string, error) {
	temp := filepath.Join(d.root, tempDir)
	if err := os.Mkdir(temp, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return "", err
	}
	f, err := os.CreateTemp(temp, "")
	if err != nil {
		return "", err
	}
	removeAbandoned(temp, f)
	n, err := io.Copy(f, contextReader{ctx, r})
	if err == nil && size > 0 && n != size {
		err = wrongSize(n, size)
	}
	if err == nil {
		err = f.Sync()
	}
	err = errors.Join(err, f.Close())
	if err == nil {
		// Some file servers update mtime after the close, unless it was set explicitly.
		now := time.Now().Truncate(time.Microsecond)
		err = os.Chtimes(f.Name(), now, now)
	}
	if err != nil {
		return "", errors.Join(err, os.Remove(f.Name()))
	}
	return f.Name(), nil
}

// removeAbandoned removes temporary files left by crashes. It compares with the mtime of a new file, because the file
// server has its own clock.
func removeAbandoned(temp string, newest *os.File) {
	now, err := newest.Stat()
	entries, _ := os.ReadDir(temp)
	for _, entry := range entries {
		if info, infoErr := entry.Info(); err == nil && infoErr == nil &&
			now.ModTime().Sub(info.ModTime()) > abandonedAfter {
			_ = os.Remove(filepath.Join(temp, entry.Name()))
		}
	}
}

var link = os.Link // tests replace it, to imitate shares without hard links

// publish gives a complete temporary file its final name.
func publish(temp, target string, once bool) error {
	if !once {
		return os.Rename(temp, target)
	}
	err := link(temp, target)
	if errors.Is(err, fs.ErrExist) {
		return ErrExists
	}
	if !errors.Is(err, errors.ErrUnsupported) && !errors.Is(err, syscall.EPERM) {
		return err
	}
	if _, err := os.Lstat(target); !errors.Is(err, fs.ErrNotExist) { // no hard links here
		if err == nil {
			err = ErrExists
		}
		return err
	}
	return os.Rename(temp, target)
}

// removeObject removes an object and its checksum file.
func removeObject(path string) error {
	info, err := os.Lstat(path)
	if isNotExist(err) || (err == nil && info.IsDir()) {
		return nil
	}
	if err == nil {
		err = os.Remove(path)
	}
	if err == nil {
		_ = os.Remove(sumFile(path, info))
	}
	if isNotExist(err) { // another node was faster
		return nil
	}
	return err
}

// pruneEmptyDirs removes a directory that holds no objects, and likewise its parents. A concurrent writer gets an error
// and retries.
func (d *dirBucket) pruneEmptyDirs(path string) error {
	for ; path != d.root; path = filepath.Dir(path) {
		entries, err := os.ReadDir(path)
		if isNotExist(err) {
			continue
		}
		if err != nil {
			return err
		}
		if slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return !strings.HasPrefix(e.Name(), ".") }) {
			break
		}
		for _, entry := range entries { // checksum files orphaned by a crash
			if info, err := entry.Info(); err == nil && time.Since(info.ModTime()) > abandonedAfter {
				_ = os.Remove(filepath.Join(path, entry.Name()))
			}
		}
		if os.Remove(path) != nil {
			break
		}
	}
	if err := syncDir(path); !isNotExist(err) { // a concurrent Delete may have pruned it
		return err
	}
	return nil
}

// makeDirs durably creates the directories between top, which must exist, and path.
func makeDirs(top, path string) error {
	if path == top {
		return nil
	}
	if fsinfo.HasEntry(path) {
		return nil
	}
	if err := makeDirs(top, filepath.Dir(path)); err != nil {
		return err
	}
	if err := os.Mkdir(path, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return syncDir(filepath.Dir(path))
}

func writeSynced(path string, r io.Reader) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(f, r)
	if err == nil {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}

// syncDir fsyncs a directory. Unlike durable.SyncDir it accepts shares that do not support that: they persist names by
// themselves.
func syncDir(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	err = f.Sync()
	if errors.Is(err, syscall.EINVAL) || errors.Is(err, errors.ErrUnsupported) {
		err = nil
	}
	return errors.Join(err, f.Close())
}

func isNotExist(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR)
}

// contextReader fails once its context has ended.
type contextReader struct {
	ctx context.Context
	r   io.Reader
}

func (r contextReader) Read(p []byte) (int, error) {
	if err := context.Cause(r.ctx); err != nil {
		return 0, err
	}
	return r.r.Read(p)
}
