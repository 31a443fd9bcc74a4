// SPDX-License-Identifier: Apache-2.0

package fswatch

import (
	"os"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

const events = unix.IN_MODIFY | unix.IN_ATTRIB | unix.IN_CREATE | unix.IN_DELETE | unix.IN_MOVE | unix.IN_DELETE_SELF | unix.IN_MOVE_SELF

// Watcher watches a set of paths. Use either Changed or Notify.
type Watcher struct {
	file *os.File
	conn syscall.RawConn // nil if the kernel has refused
	buf  [1024]byte
}

// New returns a Watcher of no paths.
func New() *Watcher {
	w := new(Watcher)
	if fd, err := unix.InotifyInit1(unix.IN_NONBLOCK | unix.IN_CLOEXEC); err == nil {
		w.file = os.NewFile(uintptr(fd), "inotify")
		w.conn, _ = w.file.SyscallConn() // fails only for a nil file
	}
	return w
}

// Add watches a file, or a directory and its entries. Add a path again when it may have been replaced.
func (w *Watcher) Add(path string) (err error) {
	if w.conn == nil {
		return os.ErrInvalid
	}
	if closed := w.conn.Control(func(fd uintptr) { _, err = unix.InotifyAddWatch(int(fd), path, events) }); closed != nil {
		return closed
	}
	return err
}

// Changed reports whether anything has changed since the last call, or may have. It does not wait.
func (w *Watcher) Changed() (changed bool) {
	if w.conn == nil {
		return true
	}
	closed := w.conn.Control(func(fd uintptr) { changed = w.drain(fd) })
	return changed || closed != nil
}

// Notify returns a channel that receives a value after one or more changes. Call it once.
func (w *Watcher) Notify() <-chan struct{} {
	c := make(chan struct{}, 1)
	go func() {
		for w.conn != nil && w.conn.Read(w.drain) == nil {
			select {
			case c <- struct{}{}:
			default:
			}
		}
	}()
	return c
}

// drain reports whether there were events. Its system call is raw, because it never blocks.
func (w *Watcher) drain(fd uintptr) (found bool) {
	for {
		if _, _, errno := syscall.RawSyscall(unix.SYS_READ, fd, uintptr(unsafe.Pointer(&w.buf)), uintptr(len(w.buf))); errno != 0 {
			return found
		}
		found = true
	}
}

// Close ends all watches, if w is not nil.
func (w *Watcher) Close() {
	if w != nil && w.file != nil {
		_ = w.file.Close() // nothing was written
	}
}
