// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"fmt"
	"os"
	"runtime"
	"sync/atomic"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/internal/entrypoint/subprocess"
)

// sharedTicker is the one timer for everything that a node at rest does regularly, so that it wakes up once for all of it. It is a timer
// of the kernel: each of Go's own timers wakes another thread of the runtime too.
type sharedTicker struct {
	file        *os.File
	subscribers []chan struct{}
}

func newSharedTicker() (*sharedTicker, error) {
	fd, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_CLOEXEC|unix.TFD_NONBLOCK)
	if err != nil {
		return nil, fmt.Errorf("make timer: %w", err)
	}
	b := &sharedTicker{file: os.NewFile(uintptr(fd), "beat")}
	every := unix.NsecToTimespec(int64(agent.Beat))
	if err := unix.TimerfdSettime(fd, 0, &unix.ItimerSpec{Interval: every, Value: every}, nil); err != nil {
		_ = b.file.Close()
		return nil, fmt.Errorf("start timer: %w", err)
	}
	return b, nil
}

// subscribe returns a channel that gets a value at every beat. A slow reader misses some. Call it before run.
func (b *sharedTicker) subscribe() <-chan struct{} {
	c := make(chan struct{}, 1)
	b.subscribers = append(b.subscribers, c)
	return c
}

// run beats until ctx ends, and calls each at every beat.
func (b *sharedTicker) run(ctx context.Context, each func()) error {
	defer context.AfterFunc(ctx, func() { _ = b.file.Close() })()
	conn, err := b.file.SyscallConn()
	if err != nil {
		return fmt.Errorf("wait for the timer: %w", err)
	}
	for {
		var fired uint64
		var errno syscall.Errno
		err := conn.Read(func(fd uintptr) bool {
			// A raw system call, because it never blocks.
			_, _, errno = syscall.RawSyscall(syscall.SYS_READ, fd, uintptr(unsafe.Pointer(&fired)), unsafe.Sizeof(fired))
			return errno != syscall.EAGAIN
		})
		switch {
		case ctx.Err() != nil:
			return nil
		case err == nil && errno == syscall.EINTR:
			continue
		case err == nil && errno != 0:
			err = errno
		}
		if err != nil {
			return fmt.Errorf("wait for the timer: %w", err)
		}
		each()
		for _, c := range b.subscribers {
			select {
			case c <- struct{}{}:
			default:
			}
		}
	}
}

const (
	// idleDelay is how long a node must have been at rest before it uses only one processor.
	idleDelay = time.Second
	// releaseMemoryInterval is how often it then gives memory back that it does not need any more, as after its start.
	releaseMemoryInterval = 10 * time.Minute
)

// procLimiter lets a node at rest use one processor only. With more of them, Go's runtime wakes a second thread for each message, which
// looks for work and finds none. When the rest ends, the node gets all processors back.
type procLimiter struct {
	idle          *atomic.Bool
	changed       chan struct{}
	setMaxProcs   func(processors int) (before int) // runtime.GOMAXPROCS
	releaseMemory func()                            // subprocess.GiveBack
}

func newProcLimiter() procLimiter {
	return procLimiter{idle: new(atomic.Bool), changed: make(chan struct{}, 1), setMaxProcs: runtime.GOMAXPROCS, releaseMemory: subprocess.GiveBack}
}

func (p procLimiter) setIdle(calm bool) {
	p.idle.Store(calm)
	select {
	case p.changed <- struct{}{}:
	default:
	}
}

// run changes the number of processors. It has a goroutine of its own, because the runtime stops all others for that, and first
// waits for the end of a garbage collection.
func (p procLimiter) run(ctx context.Context) {
	all := p.setMaxProcs(0)
	defer p.setMaxProcs(all)
	var freed time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-p.changed:
		}
		if !p.idle.Load() {
			p.setMaxProcs(all)
			continue
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(idleDelay):
		}
		if !p.idle.Load() {
			continue
		}
		p.setMaxProcs(1)
		if now := time.Now(); now.Sub(freed) > releaseMemoryInterval {
			p.releaseMemory()
			freed = now
		}
	}
}
