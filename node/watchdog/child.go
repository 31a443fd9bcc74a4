// SPDX-License-Identifier: Apache-2.0

package watchdog

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"runtime"
	"runtime/debug"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/fdpass"
	"github.com/pgquorum/pgquorum/internal/logqueue"
	"github.com/pgquorum/pgquorum/internal/proc"
)

// A primary may serve only until its lease runs out, since another may be elected then. This process enforces that even
// if PID 1 hangs. PID 1 sends it each deadline, and it has three states:
//
//  1. Without a deadline, or before it, it only listens.
//  2. Once the deadline has passed, it suspends all other processes but PID 1, with SIGSTOP. A later deadline continues
//     them.
//  3. If none comes within the limit, or the deadline is removed meanwhile, it kills them.
//
// It also holds copies of the sockets of PID 1's links to its peers, so that those close only with the whole container.

// socketFD is where PID 1 put the child's end.
const socketFD = 3

// child is the state of the watchdog process.
type child struct {
	socket        int // -1 after EOF
	timer         int
	parent        int
	ownsNamespace bool            // it may kill every process, because our parent is PID 1 of a namespace of its own
	deadline      time.Duration   // a time of Now; zero: none
	killAt        time.Duration   // while the others are suspended: when they are killed; zero: they are not suspended
	lapsed        bool            // they were suspended for the present deadline
	limit         time.Duration   // of a suspension
	held          map[uint64]int  // the descriptors of the links' sockets, by PID 1's ids
	log           *logqueue.Queue // its own, because it must also speak while PID 1 hangs
}

// Main is the watchdog process. It returns an exit code only when told to quit or when it cannot work.
func Main() int { return run(suspendLimit) }

// suspendLimit leaves the kill to PID 1, if that runs.
const suspendLimit = cluster.SuspendLimit + time.Second

// sweepInterval is how often processes are suspended again, if that must be done one by one.
const sweepInterval = cluster.KillMargin / 3

func run(limit time.Duration) int {
	runtime.LockOSThread()
	// Ctrl-C and the like are for PID 1. We start no programs that could inherit the ignored signals.
	signal.Ignore(syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGPIPE)
	c := &child{socket: socketFD, parent: os.Getppid(), limit: limit, held: make(map[uint64]int), log: logqueue.New(os.Stdout, os.Stderr)}
	defer c.log.Flush()
	c.ownsNamespace = c.parent == 1 && proc.OwnNamespace() == nil
	timer, err := unix.TimerfdCreate(unix.CLOCK_BOOTTIME, unix.TFD_CLOEXEC|unix.TFD_NONBLOCK)
	if err != nil {
		fmt.Fprintf(c.log, "pgquorum watchdog: make timer: %v\n", err)
		return 1
	}
	c.timer = timer
	unix.CloseOnExec(c.socket)
	if err := unix.SetNonblock(c.socket, true); err != nil {
		fmt.Fprintf(c.log, "pgquorum watchdog: use socket: %v\n", err)
		return 1
	}
	debug.FreeOSMemory() // what package initialisation needed
	c.send(message{kind: kindReady, arg: boolArg(c.ownsNamespace)})
	return c.loop()
}

func (c *child) loop() int {
	for {
		fds := []unix.PollFd{{Fd: int32(c.timer), Events: unix.POLLIN}, {Fd: int32(c.socket), Events: unix.POLLIN}}
		if _, err := unix.Poll(fds, -1); err != nil && !errors.Is(err, syscall.EINTR) {
			fmt.Fprintf(c.log, "pgquorum watchdog: poll: %v\n", err)
			return 1
		}
		// Read messages before checking the clock: a deadline that was extended in time counts, even if we were not
		// scheduled in time to read the message.
		quit, err := c.readMessages()
		if err != nil {
			fmt.Fprintf(c.log, "pgquorum watchdog: %v\n", err)
			return 1
		}
		if quit {
			return 0
		}
		if err := c.setTimer(c.enforce()); err != nil {
			fmt.Fprintf(c.log, "pgquorum watchdog: set timer: %v\n", err)
			return 1
		}
	}
}

// readMessages reads the messages of PID 1.
func (c *child) readMessages() (quit bool, err error) {
	buf, oob := make([]byte, messageSize+1), make([]byte, unix.CmsgSpace(4*4))
	for c.socket >= 0 {
		n, oobn, _, _, err := unix.Recvmsg(c.socket, buf, oob, unix.MSG_CMSG_CLOEXEC)
		switch {
		case errors.Is(err, syscall.EAGAIN):
			return false, nil
		case errors.Is(err, syscall.EINTR):
			continue
		case errors.Is(err, syscall.ECONNRESET) || (err == nil && n == 0):
			if !c.ownsNamespace {
				return true, nil // without PID 1 we cannot find the processes that we guard
			}
			_ = unix.Close(c.socket)
			c.socket = -1 // stay, with the links and the deadline, until we are killed (see doc.go)
			return false, nil
		case err != nil:
			return false, fmt.Errorf("read from PID 1: %w", err)
		}
		m, err := decode(buf[:n])
		if err != nil {
			return false, err
		}
		if m.kind == kindQuit {
			return true, nil
		}
		answer := message{kind: kindAck, seq: m.seq}
		if !c.handle(m, fdpass.Received(oob[:oobn])) {
			answer.kind = kindRefuse
		}
		c.send(answer)
	}
	return false, nil
}

// handle applies a message, and reports whether it was accepted.
func (c *child) handle(m message, fds []int) bool {
	if m.kind == kindHold && len(fds) == 1 && len(c.held) < maxHeld && c.held[m.arg] == 0 {
		c.held[m.arg] = fds[0]
		return true
	}
	for _, fd := range fds {
		_ = unix.Close(fd)
	}
	switch m.kind {
	case kindResume: // PID 1 has suspended the others. With killAt set, enforce treats that as its own suspension.
		c.killAt = cmp.Or(c.killAt, Now()+c.limit)
		fallthrough
	case kindDeadline:
		c.deadline = time.Duration(m.arg)
		return true
	case kindContinue: // likewise, but the deadline stays
		c.killAt = cmp.Or(c.killAt, Now()+c.limit)
		return true
	case kindDisarm:
		c.deadline = 0
		return true
	case kindPing:
		return true
	case kindRelease:
		if fd := c.held[m.arg]; fd != 0 {
			_ = unix.Close(fd)
			delete(c.held, m.arg)
		}
		return true
	}
	return false
}

// setTimer wakes the loop at a time. Zero disarms the timer, and the past fires at once.
func (c *child) setTimer(at time.Duration) error {
	return unix.TimerfdSettime(c.timer, unix.TFD_TIMER_ABSTIME, &unix.ItimerSpec{Value: unix.NsecToTimespec(int64(at))}, nil)
}

// enforce suspends, continues or kills the other processes, and returns when to look again (PROTOCOL 4.5). Only this
// thread ever continues them, and only before a deadline, which it then checks again.
func (c *child) enforce() (next time.Duration) {
	now := Now()
	switch {
	case c.killAt == 0 && (c.deadline == 0 || now < c.deadline): // they run, and may go on
	case now < c.deadline: // they are suspended, and there is a lease again
		c.killAt, c.lapsed = 0, false
		c.signal(proc.ContinueNamespace, proc.ContinueDescendants)
	case c.deadline == 0 || (c.killAt != 0 && now >= c.killAt):
		c.deadline, c.killAt, c.lapsed = 0, 0, false
		c.signal(proc.KillNamespace, proc.KillDescendants)
		fmt.Fprintln(c.log, "pgquorum watchdog: the lease was not renewed: killed every process")
	default:
		return c.suspend(now)
	}
	return c.deadline
}

// suspend stops the other processes, and returns when to look again. It writes no log line, which could delay it.
func (c *child) suspend(now time.Duration) (next time.Duration) {
	if !c.lapsed || !c.ownsNamespace {
		c.signal(func() error { return proc.SuspendNamespace(0) }, func(root int) error { return proc.SuspendDescendants(root, 0) })
	}
	if !c.lapsed {
		c.killAt, c.lapsed = cmp.Or(c.killAt, now+c.limit), true
		c.send(message{kind: kindFired})
	}
	if c.ownsNamespace {
		return c.killAt
	}
	return min(c.killAt, now+sweepInterval)
}

// signal acts on everything but PID 1 and the watchdog.
func (c *child) signal(namespace func() error, descendants func(root int) error) {
	var err error
	if c.ownsNamespace {
		err = namespace()
	} else {
		err = descendants(c.parent)
	}
	if err != nil {
		fmt.Fprintf(c.log, "pgquorum watchdog: %v\n", err)
	}
}

func (c *child) send(m message) {
	if c.socket >= 0 {
		_ = unix.Sendmsg(c.socket, m.encode(), nil, nil, unix.MSG_NOSIGNAL) // a full or closed socket: PID 1 is not reading
	}
}

func boolArg(b bool) uint64 {
	if b {
		return 1
	}
	return 0
}
