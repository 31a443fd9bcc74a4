// SPDX-License-Identifier: Apache-2.0

package fsinfo

import (
	"io/fs"
	"os"
	"syscall"
)

// HasEntry reports whether path is in its directory. It does not follow a symbolic link there, so a dangling one counts.
func HasEntry(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// Resolves reports whether path leads to a file or directory, through any symbolic links.
func Resolves(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// Space is the capacity of a file system. A total of zero means that it reports none.
type Space struct {
	Size, Free         int64 // bytes; Free is without those that are reserved for root
	Inodes, FreeInodes uint64
}

// SpaceAt measures the file system that holds path.
func SpaceAt(path string) (Space, error) {
	var st syscall.Statfs_t
	if err := syscall.Statfs(path, &st); err != nil {
		return Space{}, &fs.PathError{Op: "statfs", Path: path, Err: err}
	}
	block := max(st.Frsize, 1) // the unit of the counts; Bsize is only the best size for I/O, and may be far larger
	return Space{Size: int64(st.Blocks) * block, Free: int64(st.Bavail) * block, Inodes: st.Files, FreeInodes: st.Ffree}, nil
}

// Same reports whether two paths lead to one file.
func Same(a, b string) bool {
	x, errA := os.Stat(a)
	y, errB := os.Stat(b)
	return errA == nil && errB == nil && os.SameFile(x, y)
}
