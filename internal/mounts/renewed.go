// SPDX-License-Identifier: Apache-2.0

package mounts

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"

	"golang.org/x/sys/unix"
)

// A bind mount shows the file that the host had at that path when the container started. If git or an editor replaces the file, a
// running container keeps the old one, and cannot mount the new one. But another container that has started since has it, and can
// pass on a descriptor of its own mount. That is a renewal, and this process then reads through the descriptor.

// Renewed is the file system with renewed mounts in place of this container's own. The zero value has none.
type Renewed struct {
	mu   sync.RWMutex        // held while a descriptor is in use, because a closed one's number may be given to another file
	held map[string]*os.File // by mount point
}

// OfProcess has the renewals of this process. Like the mounts themselves, they have to last until the container ends.
var OfProcess = new(Renewed)

// Renewable lists the mount points that may show what the host has replaced. A file may have been renamed, which leaves no trace,
// so all files count. A directory counts only if it was deleted: another container's may be a volume of its own.
func Renewable() ([]string, error) {
	table, err := os.ReadFile("/proc/self/mountinfo")
	if err != nil {
		return nil, fmt.Errorf("list the mounts: %w", err)
	}
	return renewableIn(string(table)), nil
}

func renewableIn(table string) (points []string) {
	for _, m := range Parse(table) {
		if m.FSType == "proc" || m.FSType == "sysfs" {
			continue
		}
		info, err := os.Stat(m.Mountpoint)
		isFile := err == nil && info.Mode().IsRegular()
		if isFile || strings.HasSuffix(m.Root, "//deleted") {
			points = append(points, m.Mountpoint)
		}
	}
	return points
}

// OpenPoint returns a descriptor of this container's mount at a path, which reads nothing by itself, or nil if there is none.
func OpenPoint(point string) *os.File {
	table, _ := os.ReadFile("/proc/self/mountinfo") // no table, no mounts
	for _, m := range Parse(string(table)) {
		if m.Mountpoint == point {
			f, _ := os.OpenFile(point, unix.O_PATH, 0) // nil if this user may not see it
			return f
		}
	}
	return nil
}

// Renew takes over a descriptor of a newer mount, to be read in place of the one at point.
func (r *Renewed) Renew(point string, newer *os.File) {
	own, ownErr := os.Stat(point)
	offered, err := newer.Stat()
	isOwn := ownErr == nil && err == nil && os.SameFile(own, offered)
	r.mu.Lock()
	defer r.mu.Unlock()
	if former := r.held[point]; former != nil {
		former.Close()
		delete(r.held, point)
	}
	if isOwn {
		newer.Close()
		return
	}
	if r.held == nil {
		r.held = map[string]*os.File{}
	}
	r.held[point] = newer
}

// ReadFile reads a file.
func (r *Renewed) ReadFile(path string) ([]byte, error) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return os.ReadFile(r.resolve(path))
}

// List returns the names in a directory.
func (r *Renewed) List(dir string) (names []string, err error) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	entries, err := os.ReadDir(r.resolve(dir))
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names, err
}

// resolve returns where a path is to be read. The caller holds r.mu.
func (r *Renewed) resolve(path string) string {
	if len(r.held) == 0 {
		return path
	}
	resolved, err := filepath.EvalSymlinks(path)
	if err != nil { // a deleted directory has no entries
		resolved = filepath.Clean(path)
	}
	var below []string
	for point := resolved; point != filepath.Dir(point); point = filepath.Dir(point) {
		if f := r.held[point]; f != nil {
			return filepath.Join("/proc/self/fd", strconv.Itoa(int(f.Fd())), filepath.Join(below...))
		}
		below = slices.Insert(below, 0, filepath.Base(point))
	}
	return path
}
