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
	"github.com/pgquorum/pgquorum/internal/poll"
	"github.com/pgquorum/pgquorum/internal/subprocess"
)

// What keeps an idle node cheap: one timer for all periodic work, and one thread for Go. The agent chooses the time
// between ticks, its "beat". When all nodes are at rest, they tick on the raft leader's message, its "pulse", so that each
// wakes only once for both.

// sharedTicker drives all periodic work, so that an idle node wakes once per tick. It is a timerfd, because each Go
// timer also wakes another runtime thread.
type sharedTicker struct {
	file        *os.File
	subscribers []chan struct{}
	pulse       *poll.Pulse
	interval    atomic.Int64 // a time.Duration
}

func newSharedTicker(pulse *poll.Pulse) (*sharedTicker, error) {
	fd, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_CLOEXEC|unix.TFD_NONBLOCK)
	if err != nil {
		return nil, fmt.Errorf("make timer: %w", err)
	}
	b := &sharedTicker{file: os.NewFile(uintptr(fd), "beat"), pulse: pulse}
	if err := b.setInterval(agent.Beat); err != nil {
		_ = b.file.Close()
		return nil, err
	}
	return b, nil
}

// setInterval changes the time between ticks. A tick that is due sooner than that still comes on time, so that changes
// in quick succession delay none.
func (b *sharedTicker) setInterval(d time.Duration) error {
	if b.interval.Swap(int64(d)) == int64(d) {
		return nil
	}
	return b.setTimer(func(left time.Duration) time.Duration { return min(max(left, 1), d) })
}

// follow ticks at once, and puts off the next tick so that it comes only if the next pulse does not.
func (b *sharedTicker) follow() error {
	b.tick()
	return b.setTimer(func(time.Duration) time.Duration { return time.Duration(b.interval.Load()) + agent.PulseSlack })
}

// setTimer sets the interval, and the time until the next tick. Its system calls are raw, because they never block.
func (b *sharedTicker) setTimer(next func(left time.Duration) time.Duration) error {
	conn, err := b.file.SyscallConn()
	if err != nil {
		return fmt.Errorf("set timer: %w", err)
	}
	var errno syscall.Errno
	closed := conn.Control(func(fd uintptr) {
		var spec unix.ItimerSpec
		if _, _, errno = syscall.RawSyscall(unix.SYS_TIMERFD_GETTIME, fd, uintptr(unsafe.Pointer(&spec)), 0); errno != 0 {
			return
		}
		spec.Interval, spec.Value = unix.NsecToTimespec(b.interval.Load()), unix.NsecToTimespec(int64(next(time.Duration(spec.Value.Nano()))))
		_, _, errno = syscall.RawSyscall6(unix.SYS_TIMERFD_SETTIME, fd, 0, uintptr(unsafe.Pointer(&spec)), 0, 0, 0)
	})
	if closed == nil && errno != 0 { // a closed ticker has nobody left to wake
		return fmt.Errorf("set timer: %w", errno)
	}
	return nil
}

// setPace follows the agent's pace. Besides the beat, that says whether Postgres is unused and so rarely polled, and
// whether the primary may end its streams on purpose (Planned), during which the log does not count that as an error.
func (n *node) setPace(p agent.Pace) {
	n.doubt.Store(int64(p.Doubt))
	n.unused.Store(p.Unused)
	if p.Planned && n.endPlan == nil {
		n.endPlan = n.planned.Open()
	} else if !p.Planned && n.endPlan != nil {
		n.endPlan()
		n.endPlan = nil
	}
	err := n.ticker.setInterval(p.Beat)
	if err == nil && p.PulseAt != n.pulseAt { // another pulse has come
		n.pulseAt, err = p.PulseAt, n.ticker.follow()
	}
	if err != nil {
		n.fail(err)
	}
}

// currentDoubt is what this node adds to its timeouts now, because it has itself been running late (PROTOCOL 5.10).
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

// run ticks until ctx is cancelled, and calls each at every tick of the timer.
func (b *sharedTicker) run(ctx context.Context, each func()) error {
	defer b.pulse.Beat(0)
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
		b.tick()
	}
}

func (b *sharedTicker) tick() {
	b.pulse.Beat(time.Duration(b.interval.Load()))
	for _, c := range b.subscribers {
		select {
		case c <- struct{}{}:
		default:
		}
	}
}

const (
	// idleDelay is how long a node must have been idle before it uses only one CPU.
	idleDelay = time.Second
	// The bounds of releaseInterval.
	minReleaseInterval, maxReleaseInterval = 5 * time.Second, 10 * time.Minute
)

// releaseInterval is how often an idle node of this age returns unused memory to the kernel. A young one does so often, because much
// of what it does happens only once, and may come after its first rest.
func releaseInterval(age time.Duration) time.Duration {
	return min(max(age/4, minReleaseInterval), maxReleaseInterval)
}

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
	started := time.Now()
	due := started
	for {
		var release <-chan time.Time
		if p.idle.Load() {
			release = time.After(time.Until(due))
		}
		select {
		case <-ctx.Done():
			return
		case <-p.changed:
		case <-release:
		}
		if !p.idle.Load() {
			p.setMaxProcs(all)
			continue
		}
		if !poll.Sleep(ctx, idleDelay) {
			return
		}
		if !p.idle.Load() {
			continue
		}
		p.setMaxProcs(1)
		if now := time.Now(); !now.Before(due) {
			p.releaseMemory()
			due = now.Add(releaseInterval(now.Sub(started)))
		}
	}
}
