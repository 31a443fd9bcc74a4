// SPDX-License-Identifier: Apache-2.0

package pages

import (
	"errors"
	"fmt"
	"slices"
	"unsafe"

	"golang.org/x/sys/unix"
)

// uncachedFile reads from the disk. The page cache may hold a good copy of a bad page, and is needed for Postgres.
type uncachedFile struct {
	path   string
	fd     int
	size   int64
	direct bool // O_DIRECT is in force; otherwise the range is evicted from the page cache before each read
}

// openUncached returns nil if there is no such regular file.
func openUncached(path string) (*uncachedFile, error) {
	fd, err := unix.Open(path, unix.O_RDONLY|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
	if isGone(err) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("open %s: %w", path, err)
	}
	var info unix.Stat_t
	if err := unix.Fstat(fd, &info); err != nil || info.Mode&unix.S_IFMT != unix.S_IFREG {
		return nil, errors.Join(err, unix.Close(fd))
	}
	_, refused := unix.FcntlInt(uintptr(fd), unix.F_SETFL, unix.O_DIRECT)
	return &uncachedFile{path, fd, info.Size, refused == nil}, nil
}

func (f *uncachedFile) close() { _ = unix.Close(f.fd) }

func (f *uncachedFile) readAt(b []byte, offset int64) (int, error) {
	for {
		if !f.direct {
			_ = unix.Fadvise(f.fd, offset, int64(len(b)), unix.FADV_DONTNEED)
		}
		switch n, err := unix.Pread(f.fd, b, offset); {
		case err == nil:
			return n, nil
		case errors.Is(err, unix.EINTR):
		case errors.Is(err, unix.EINVAL) && f.direct: // this file system wants another alignment
			_, _ = unix.FcntlInt(uintptr(f.fd), unix.F_SETFL, 0)
			f.direct = false
		default:
			return 0, fmt.Errorf("read %s: %w", f.path, err)
		}
	}
}

func isGone(err error) bool { return errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ENOTDIR) }

// isMediaError reports a bad sector, or a mismatch that a file system's own checksums have found.
func isMediaError(err error) bool {
	return slices.ContainsFunc([]error{unix.EIO, unix.ENODATA, unix.EBADMSG, unix.EILSEQ}, func(e error) bool { return errors.Is(err, e) })
}

// alignedBuffer suits O_DIRECT.
func alignedBuffer(size int) []byte {
	b := make([]byte, size+Size)
	return b[Size-uintptr(unsafe.Pointer(&b[0]))%Size:][:size]
}
