// SPDX-License-Identifier: Apache-2.0

package rawconn

import (
	"io"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// maxRawReads is how many reads in a row may find data before one is a regular system call. sysmon has to be awake to
// preempt a goroutine that never waits.
const maxRawReads = 16

// Conn is a TCP connection whose Read and Write use raw system calls, and allocate nothing. Deadlines and Close
// interrupt them as usual.
type Conn struct {
	*net.TCPConn
	sys     syscall.RawConn
	in, out transfer
	streak  int     // reads since one had to wait; guarded by in.mu
	lent    *Buffer // the result of ReadBuffer; guarded by in.mu
	polls   bool    // see ReadArrived; guarded by in.mu
	coming  int     // see Announce; guarded by out.mu
	held    []byte  // what has come so far, in a gatherBuffer; guarded by out.mu

	written atomic.Uint64 // bytes that the kernel has taken; changed only under out.mu
}

// transfer holds the arguments and results of one direction's call. A closure over them would be allocated each time.
type transfer struct {
	mu    sync.Mutex
	try   func(fd uintptr) (done bool)
	b     []byte
	n     int
	errno syscall.Errno
}

// New wraps a connection that was dialled or accepted. It may still be used directly.
func New(tcp *net.TCPConn) *Conn {
	c := &Conn{TCPConn: tcp}
	c.sys, _ = tcp.SyscallConn() // fails only for the zero TCPConn
	c.in.try, c.out.try = c.tryRead, c.tryWrite
	return c
}

func (c *Conn) Read(b []byte) (int, error) {
	if len(b) == 0 {
		return 0, nil
	}
	c.in.mu.Lock()
	defer c.in.mu.Unlock()
	return c.read(b)
}

// ReadBuffer waits for data without holding a buffer, and returns it in one that the caller releases. On error there is
// none.
func (c *Conn) ReadBuffer() (b *Buffer, n int, err error) {
	c.in.mu.Lock()
	defer c.in.mu.Unlock()
	n, err = c.read(nil)
	b, c.lent = c.lent, nil
	return b, n, err
}

// ReadArrived fills b from a layer above the connection, such as TLS, as far as it can without waiting. That layer has to
// survive a temporary error, and to repeat any other at the next read.
func (c *Conn) ReadArrived(layer io.Reader, b []byte) (n int) {
	c.setPolling(true)
	defer c.setPolling(false)
	for n < len(b) {
		more, err := layer.Read(b[n:])
		n += more
		if err != nil {
			break
		}
	}
	return n
}

func (c *Conn) setPolling(on bool) {
	c.in.mu.Lock()
	defer c.in.mu.Unlock()
	c.polls = on
}

// read reads into b, or into c.lent if b is nil.
func (c *Conn) read(b []byte) (int, error) {
	c.in.b = b
	err := c.sys.Read(c.in.try)
	c.in.b = nil
	switch {
	case err != nil:
		return 0, err
	case c.in.errno == unix.EAGAIN:
		return 0, unix.EAGAIN // unwrapped, it is a temporary net.Error
	case c.in.errno != 0:
		return 0, os.NewSyscallError("read", c.in.errno)
	case c.in.n == 0:
		return 0, io.EOF
	}
	return c.in.n, nil
}

func (c *Conn) tryRead(fd uintptr) bool {
	b := c.in.b
	if b == nil {
		c.lent = GetBuffer()
		b = c.lent[:]
	}
	c.streak++
	c.in.n, c.in.errno = call(unix.SYS_RECVFROM, fd, b, c.streak%maxRawReads != 0)
	if c.in.n == 0 && c.lent != nil {
		c.lent.Release()
		c.lent = nil
	}
	if c.in.errno == unix.EAGAIN && !c.polls {
		c.streak = 0
		return false
	}
	return true
}

// Announce promises that at least n bytes are about to be written, so that those writes can share one system call.
func (c *Conn) Announce(n int) {
	c.out.mu.Lock()
	defer c.out.mu.Unlock()
	c.coming = n
}

// Write writes all of b, before any other goroutine writes.
func (c *Conn) Write(b []byte) (int, error) {
	c.out.mu.Lock()
	defer c.out.mu.Unlock()
	c.coming = max(0, c.coming-len(b))
	if c.coming == 0 && c.held == nil {
		return c.write(b)
	}
	if c.held == nil {
		c.held = gatherBuffers.Get().(*gatherBuffer)[:0]
	}
	c.held = append(c.held, b...)
	if c.coming > 0 && len(c.held) < BufferSize {
		return len(b), nil
	}
	n, err := c.write(c.held)
	unsent := len(c.held) - n
	gatherBuffers.Put((*gatherBuffer)(c.held[:cap(c.held)]))
	c.held = nil
	return max(0, len(b)-unsent), err
}

// Written returns how many bytes have been written so far.
func (c *Conn) Written() uint64 { return c.written.Load() }

// UnacknowledgedSince reports whether the peer has acknowledged no byte after the first n that were written. It waits for a
// running Write.
func (c *Conn) UnacknowledgedSince(n uint64) bool {
	c.out.mu.Lock()
	defer c.out.mu.Unlock()
	unacknowledged := false
	_ = c.sys.Control(func(fd uintptr) {
		queued, err := unix.IoctlGetInt(int(fd), unix.SIOCOUTQ)
		unacknowledged = err == nil && uint64(queued) >= c.Written()-n
	})
	return unacknowledged
}

func (c *Conn) write(b []byte) (int, error) {
	c.out.b, c.out.n, c.out.errno = b, 0, 0
	err := c.sys.Write(c.out.try)
	c.out.b = nil
	c.written.Add(uint64(c.out.n))
	if err == nil && c.out.errno != 0 {
		err = os.NewSyscallError("write", c.out.errno)
	}
	return c.out.n, err
}

func (c *Conn) tryWrite(fd uintptr) bool {
	for c.out.n < len(c.out.b) {
		var n int
		n, c.out.errno = call(unix.SYS_SENDTO, fd, c.out.b[c.out.n:], true)
		if c.out.errno != 0 {
			return c.out.errno != unix.EAGAIN
		}
		c.out.n += n
	}
	return true
}

// call receives or sends once. Unlike read and write, these calls skip the kernel's checks for files.
func call(trap, fd uintptr, b []byte, raw bool) (int, syscall.Errno) {
	for {
		var n uintptr
		var errno syscall.Errno
		if raw {
			n, _, errno = syscall.RawSyscall6(trap, fd, uintptr(unsafe.Pointer(&b[0])), uintptr(len(b)), unix.MSG_NOSIGNAL, 0, 0)
		} else {
			n, _, errno = syscall.Syscall6(trap, fd, uintptr(unsafe.Pointer(&b[0])), uintptr(len(b)), unix.MSG_NOSIGNAL, 0, 0)
		}
		if errno == 0 {
			return int(n), 0
		}
		if errno != unix.EINTR {
			return 0, errno
		}
	}
}
