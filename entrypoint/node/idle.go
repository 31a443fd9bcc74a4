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

// sharedTicker drives all periodic work, so that an idle node wakes once per tick. It is a timerfd, because each Go
// timer also wakes another runtime thread.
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
	if err := b.setInterval(agent.Beat); err != nil {
		_ = b.file.Close()
		return nil, err
	}
	return b, nil
}

// setInterval changes the time between ticks. A tick that is due sooner than that still comes on time, so that changes
// in quick succession delay none.
func (b *sharedTicker) setInterval(d time.Duration) error {
	conn, err := b.file.SyscallConn()
	if err != nil {
		return fmt.Errorf("set timer: %w", err)
	}
	closed := conn.Control(func(fd uintptr) {
		var spec unix.ItimerSpec
		if err = unix.TimerfdGettime(int(fd), &spec); err != nil || spec.Interval.Nano() == int64(d) {
			return
		}
		spec.Interval, spec.Value = unix.NsecToTimespec(int64(d)), unix.NsecToTimespec(min(max(spec.Value.Nano(), 1), int64(d)))
		err = unix.TimerfdSettime(int(fd), 0, &spec, nil)
	})
	if closed == nil && err != nil { // a closed ticker has nobody left to wake
		return fmt.Errorf("set timer: %w", err)
	}
	return nil
}

// setPace follows the agent's pace.
func (n *node) setPace(p agent.Pace) {
	n.doubt.Store(int64(p.Doubt))
	n.unused.Store(p.Unused)
	if err := n.ticker.setInterval(p.Beat); err != nil {
		n.fail(err)
	}
}

// currentDoubt is what this node adds to its timeouts now (PROTOCOL 5.10).
func (n *node) currentDoubt() time.Duration { return time.Duration(n.doubt.Load()) }

// awaitTicks waits for the first tick at about until, or later. It returns false if ctx ends first.
func awaitTicks(ctx context.Context, ticks <-chan struct{}, until time.Duration) bool {
	for {
		select {
		case <-ctx.Done():
			return false
		case <-ticks:
			if Now() >= until-agent.Beat/2 {
				return true
			}
		}
	}
}

// subscribe returns a channel that receives every tick. A slow reader misses some. Call it before run.
func (b *sharedTicker) subscribe() <-chan struct{} {
	c := make(chan struct{}, 1)
	b.subscribers = append(b.subscribers, c)
	return c
}

// run ticks until ctx is cancelled, and calls each at every tick.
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
	// idleDelay is how long a node must have been idle before it uses only one CPU.
	idleDelay = time.Second
	// releaseMemoryInterval is how often an idle node returns unused memory to the kernel.
	releaseMemoryInterval = 10 * time.Minute
)

// procLimiter sets GOMAXPROCS to 1 while the node is idle. Otherwise the Go runtime wakes a second thread for each
// message, which finds no work.
type procLimiter struct {
	idle          *atomic.Bool
	changed       chan struct{}
	setMaxProcs   func(n int) (before int) // runtime.GOMAXPROCS
	releaseMemory func()                   // subprocess.ReleaseMemory
}

func newProcLimiter() procLimiter {
	return procLimiter{
		idle: new(atomic.Bool), changed: make(chan struct{}, 1), setMaxProcs: runtime.GOMAXPROCS,
		releaseMemory: subprocess.ReleaseMemory,
	}
}

func (p procLimiter) setIdle(isIdle bool) {
	p.idle.Store(isIdle)
	select {
	case p.changed <- struct{}{}:
	default:
	}
}

// run applies the changes. It has its own goroutine, because GOMAXPROCS stops the world and first waits for any garbage
// collection.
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
