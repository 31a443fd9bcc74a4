// SPDX-License-Identifier: Apache-2.0

package conf

import (
	"maps"
	"sync"
	"syscall"
	"time"
)

// timestampSlack covers the coarsest timestamps of file systems: a file may change again within it, and look the same.
const timestampSlack = 2 * time.Second

// Cache is Load from the disk for callers that ask often. It reads a file and its includes again only if one of them has
// changed. The zero value is ready, and safe for concurrent use.
type Cache struct {
	mu     sync.Mutex
	loaded map[string]cachedLoad // by the path of the first file
}

type cachedLoad struct {
	settings map[string]string
	versions versionRecorder
}

// fileVersion changes whenever a file or a directory is written or replaced. It is zero for one that is missing.
type fileVersion struct {
	inode   uint64
	size    int64
	changed syscall.Timespec
}

func versionOf(path string) fileVersion {
	var st syscall.Stat_t
	if syscall.Stat(path, &st) != nil {
		return fileVersion{}
	}
	return fileVersion{st.Ino, st.Size, st.Ctim}
}

// versionRecorder is a Source that notes the version of each path before it reads it.
type versionRecorder map[string]fileVersion

func (r versionRecorder) ReadFile(path string) ([]byte, error) {
	r[path] = versionOf(path)
	return Disk{}.ReadFile(path)
}

func (r versionRecorder) List(dir string) ([]string, error) {
	r[dir] = versionOf(dir)
	return Disk{}.List(dir)
}

func (r versionRecorder) current() bool {
	for path, v := range r {
		if versionOf(path) != v {
			return false
		}
	}
	return true
}

// settledAt reports whether any change after now would show.
func (r versionRecorder) settledAt(now time.Time) bool {
	for _, v := range r {
		if now.Sub(time.Unix(v.changed.Unix())) < timestampSlack {
			return false
		}
	}
	return true
}

// Load is the function of that name. The result belongs to the caller.
func (c *Cache) Load(path string) (map[string]string, error) { return c.loadAt(time.Now(), path) }

func (c *Cache) loadAt(now time.Time, path string) (map[string]string, error) {
	c.mu.Lock()
	last, ok := c.loaded[path]
	c.mu.Unlock()
	if ok && last.versions.current() {
		return maps.Clone(last.settings), nil
	}
	versions := versionRecorder{}
	settings, err := Load(versions, path)
	if err != nil || !versions.settledAt(now) {
		return settings, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.loaded == nil {
		c.loaded = map[string]cachedLoad{}
	}
	c.loaded[path] = cachedLoad{maps.Clone(settings), versions}
	return settings, nil
}
