// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"cmp"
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
)

// dirBucket is a bucket in a directory, usually a network mount. Names that begin with a dot are internal: .unfinished
// holds files being written, and an object's checksum is in a file beside it (see dirwrite.go).
type dirBucket struct{ root string }

func (d *dirBucket) String() string { return "file://" + d.root }

func (d *dirBucket) path(key string) string { return filepath.Join(d.root, filepath.FromSlash(key)) }

// checkMounted verifies that the directory exists. It is never created: an unmounted share must not look like an empty
// bucket.
func (d *dirBucket) checkMounted() error {
	info, err := os.Stat(d.root)
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%s does not exist or is not mounted", d.root)
	}
	if err == nil && !info.IsDir() {
		return fmt.Errorf("%s is not a directory", d.root)
	}
	return err
}

// wrapError adds the operation and the key to an error.
func (d *dirBucket) wrapError(verb, key string, err error) error {
	if err == nil {
		return nil
	}
	if errors.Is(err, fs.ErrPermission) && verb != "delete" { // a share may forbid that on purpose
		err = fmt.Errorf("%w: give the directory to the user of Postgres with chown -R %d", err, os.Geteuid())
	}
	return fmt.Errorf("%s %s in %s: %w", verb, key, d, err)
}

func (d *dirBucket) Put(ctx context.Context, key string, r io.Reader, o Options) error {
	err := cmp.Or(checkKey(key), checkSum(o.Sum), d.checkMounted())
	if err == nil {
		err = d.put(ctx, key, r, o)
	}
	return d.wrapError("write", key, err)
}

func (d *dirBucket) Get(_ context.Context, key string) (io.ReadCloser, Info, error) {
	f, info, err := d.open(key)
	if err != nil {
		return nil, Info{}, d.wrapError("read", key, err)
	}
	return f, info, nil
}

func (d *dirBucket) Head(_ context.Context, key string) (Info, error) {
	f, info, err := d.open(key)
	if err == nil {
		err = f.Close()
	}
	return info, d.wrapError("stat", key, err)
}

func (d *dirBucket) open(key string) (*os.File, Info, error) {
	if err := cmp.Or(checkKey(key), d.checkMounted()); err != nil {
		return nil, Info{}, err
	}
	f, err := os.Open(d.path(key))
	if isNotExist(err) {
		return nil, Info{}, ErrNotFound
	}
	if err != nil {
		return nil, Info{}, err
	}
	info, err := f.Stat()
	if err == nil && !info.Mode().IsRegular() {
		err = ErrNotFound
	}
	var sum []byte
	if err == nil {
		sum, err = os.ReadFile(sumFile(d.path(key), info))
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, Info{}, errors.Join(err, f.Close())
	}
	return f, Info{Key: key, Size: info.Size(), Modified: info.ModTime(), Sum: string(sum)}, nil
}

func (d *dirBucket) List(ctx context.Context, prefix string) ([]Info, error) {
	var out []Info
	from := d.root
	if folder, _, found := strings.CutLast(prefix, "/"); found && folder != "" {
		from = d.path(folder)
	}
	err := cmp.Or(checkPrefix(prefix), d.checkMounted())
	if err == nil {
		err = filepath.WalkDir(from, func(path string, entry fs.DirEntry, err error) error {
			if isNotExist(err) { // deleted since its name was read
				return nil
			}
			if err = cmp.Or(err, ctx.Err()); err != nil {
				return err
			}
			if path != d.root && strings.HasPrefix(entry.Name(), ".") {
				if entry.IsDir() {
					return fs.SkipDir
				}
				return nil
			}
			if key := filepath.ToSlash(strings.TrimPrefix(path, d.root+"/")); entry.Type().IsRegular() &&
				strings.HasPrefix(key, prefix) {
				out, err = appendEntry(out, key, entry)
			}
			return err
		})
	}
	slices.SortFunc(out, func(a, b Info) int { return strings.Compare(a.Key, b.Key) })
	if err != nil {
		return nil, d.wrapError("list", cmp.Or(prefix, "all"), err)
	}
	return out, nil
}

// appendEntry appends a file to a listing, unless it was deleted since its name was read.
func appendEntry(out []Info, key string, entry fs.DirEntry) ([]Info, error) {
	info, err := entry.Info()
	if isNotExist(err) {
		return out, nil
	}
	if err != nil {
		return out, err
	}
	return append(out, Info{Key: key, Size: info.Size(), Modified: info.ModTime()}), nil
}

func (d *dirBucket) Delete(ctx context.Context, keys ...string) error {
	if err := d.checkMounted(); err != nil {
		return d.wrapError("delete", strings.Join(keys[:min(1, len(keys))], ""), err)
	}
	touched := make(map[string]bool)
	for _, key := range keys {
		err := cmp.Or(checkKey(key), ctx.Err())
		if err == nil {
			err = removeObject(d.path(key))
		}
		if errors.Is(err, fs.ErrPermission) || errors.Is(err, syscall.EROFS) {
			err = fmt.Errorf("%w: %w", ErrForbidden, err)
		}
		if err != nil {
			return d.wrapError("delete", key, err)
		}
		touched[filepath.Dir(d.path(key))] = true
	}
	for path := range touched {
		if err := d.pruneEmptyDirs(path); err != nil {
			return d.wrapError("delete", "the empty directory "+path, err)
		}
	}
	return nil
}
