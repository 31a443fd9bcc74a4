// SPDX-License-Identifier: Apache-2.0

package watchdog

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/internal/poll"
	"github.com/pgquorum/pgquorum/internal/proc"
)

// The watchdog is a child process that suspends Postgres when the primary's lease runs out, even if PID 1 hangs. This
// file is PID 1's end: it starts the child, and sends it deadlines, and copies of the sockets of the links to the
// peers. The child acknowledges each message by its sequence number, in order. It is armed while it has a deadline.

// ErrGone means that the watchdog process has exited.
var ErrGone = errors.New("watchdog: not running")

// Timeouts of the client.
const (
	readyTimeout = 10 * time.Second       // a busy machine may take long to start a process
	writeTimeout = 200 * time.Millisecond // the child does nothing but listen
)

// Options for Start.
type Options struct {
	Children   *proc.Children      // required
	Path       string              // the program; default: our own
	Args       []string            // default: "watchdog"
	Env        []string            // added to what the child gets
	Credential *syscall.Credential // default: ours
	Stderr     *os.File            // default: ours
}

// Client is PID 1's end of one watchdog process. It is safe for concurrent use.
type Client struct {
	children      *proc.Children
	child         *proc.Child
	conn          *net.UnixConn
	ownsNamespace bool

	confirmed atomic.Int64 // the deadline that the child has confirmed; 0 when disarmed
	lapsed    atomic.Bool  // it has fired, and confirmed nothing since
	fired     atomic.Uint64
	untold    atomic.Bool // we have suspended everything, and the child does not know yet

	mu      sync.Mutex        // also serialises the packets
	seq     uint64            // of the last message
	holdID  uint64            // of the last socket
	waiting map[uint64]waiter // the unacknowledged messages, by sequence number
	gone    bool
}

// waiter is what happens when a message is acknowledged.
type waiter struct {
	done     chan bool // nil: no waiter
	deadline int64
	arms     bool // deadline becomes the confirmed one
}

// Start starts a watchdog and waits until it runs.
func Start(ctx context.Context, opt Options) (*Client, error) {
	if opt.Path == "" {
		path, err := os.Executable()
		if err != nil {
			return nil, fmt.Errorf("start watchdog: %w", err)
		}
		opt.Path = path
	}
	if opt.Args == nil {
		opt.Args = []string{"watchdog"}
	}
	if opt.Stderr == nil {
		opt.Stderr = os.Stderr
	}
	ours, theirs, err := socketPair()
	if err != nil {
		return nil, fmt.Errorf("start watchdog: %w", err)
	}
	defer theirs.Close()
	child, err := opt.Children.Start(proc.Spec{
		Path: opt.Path, Name: "pgquorum", Args: opt.Args,
		Env:    append([]string{"GOMAXPROCS=1", "GOGC=50", "GOMEMLIMIT=8MiB"}, opt.Env...),
		Stderr: opt.Stderr, ExtraFiles: []*os.File{theirs}, Credential: opt.Credential, Setsid: true,
		KeepAfterUs: opt.Children.Scope().Own, // see doc.go
		Aside:       true,
		Urgent:      true,
	})
	if err != nil {
		_ = ours.Close()
		return nil, fmt.Errorf("start watchdog: %w", err)
	}
	c := &Client{children: opt.Children, child: child, conn: ours, waiting: make(map[uint64]waiter)}
	if err := c.awaitReady(ctx); err != nil {
		c.Close()
		return nil, fmt.Errorf("start watchdog: %w", err)
	}
	go c.readLoop()
	return c, nil
}

func socketPair() (ours *net.UnixConn, theirs *os.File, err error) {
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, nil, fmt.Errorf("make socket pair: %w", err)
	}
	theirs = os.NewFile(uintptr(fds[1]), "watchdog")
	file := os.NewFile(uintptr(fds[0]), "watchdog")
	defer file.Close()
	conn, err := net.FileConn(file) // a copy
	if err != nil {
		_ = theirs.Close()
		return nil, nil, fmt.Errorf("make socket pair: %w", err)
	}
	return conn.(*net.UnixConn), theirs, nil
}

func (c *Client) awaitReady(ctx context.Context) error {
	deadline := time.Now().Add(readyTimeout)
	if d, ok := ctx.Deadline(); ok && d.Before(deadline) {
		deadline = d
	}
	_ = c.conn.SetReadDeadline(deadline)
	m, err := c.receive()
	if err != nil || m.kind != kindReady {
		return fmt.Errorf("wait until it is ready: %w", errors.Join(err, ctx.Err()))
	}
	_ = c.conn.SetReadDeadline(time.Time{})
	c.ownsNamespace = m.arg == 1
	return nil
}

func (c *Client) receive() (message, error) {
	buf := make([]byte, messageSize+1)
	n, err := c.conn.Read(buf)
	if err != nil {
		return message{}, err
	}
	return decode(buf[:n])
}

// readLoop delivers the acknowledgements until the child exits.
func (c *Client) readLoop() {
	for {
		m, err := c.receive()
		if err != nil {
			break
		}
		if m.kind == kindFired {
			c.fired.Add(1)
			c.lapsed.Store(true)
			c.confirmed.Store(0)
			continue
		}
		c.mu.Lock()
		w, ok := c.waiting[m.seq]
		delete(c.waiting, m.seq)
		c.mu.Unlock()
		if ok && w.arms && m.kind == kindAck {
			c.confirmed.Store(w.deadline)
			c.lapsed.Store(false)
		}
		if w.done != nil {
			w.done <- m.kind == kindAck
		}
	}
	c.confirmed.Store(0)
	c.mu.Lock()
	c.gone = true
	for _, w := range c.waiting {
		if w.done != nil {
			close(w.done)
		}
	}
	clear(c.waiting)
	c.mu.Unlock()
	_ = c.child.Kill() // a child that closed its socket but lives is of no use
}

// send writes one message, with an optional descriptor, and registers w for its acknowledgement.
func (c *Client) send(kind byte, arg uint64, w waiter, fd int) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.gone {
		return ErrGone
	}
	c.seq++
	var oob []byte
	if fd >= 0 {
		oob = unix.UnixRights(fd)
	}
	c.waiting[c.seq] = w
	_ = c.conn.SetWriteDeadline(time.Now().Add(writeTimeout))
	if _, _, err := c.conn.WriteMsgUnix(message{kind, c.seq, arg}.encode(), oob, nil); err != nil {
		delete(c.waiting, c.seq)
		return fmt.Errorf("notify the watchdog: %w", err)
	}
	return nil
}

func (c *Client) call(ctx context.Context, kind byte, arg uint64, w waiter, fd int) error {
	w.done = make(chan bool, 1)
	if err := c.send(kind, arg, w, fd); err != nil {
		return err
	}
	select {
	case ok, open := <-w.done:
		switch {
		case !open:
			return ErrGone
		case !ok:
			return errors.New("watchdog: refused")
		}
		return nil
	case <-ctx.Done():
		return fmt.Errorf("wait for the watchdog: %w", ctx.Err())
	}
}

// Armed waits until the watchdog has answered all messages, and returns an error unless it has a deadline in the
// future. Call it before Postgres first writes under a lease; Extend is enough afterwards.
func (c *Client) Armed(ctx context.Context) error {
	if err := c.call(ctx, kindPing, 0, waiter{}, -1); err != nil { // answers come in order
		return err
	}
	if d := c.Confirmed(); d <= Now() {
		return errors.New("the watchdog holds no deadline")
	}
	return nil
}

// Extend sets the deadline, a time of Now's clock. It does not wait for the answer: if the message is lost, the
// watchdog keeps the earlier deadline, which is safe. If the deadline has passed, the caller suspends the other
// processes itself, in case the watchdog is late. Calls of Extend and Disarm must not overlap.
func (c *Client) Extend(deadline time.Duration) error {
	var failed error
	if deadline <= Now() {
		c.untold.Store(true)
		failed = c.children.SuspendAll(c.child.Pid())
	} else {
		c.children.EndSuspension()
	}
	kind := kindDeadline
	if c.untold.Load() {
		kind = kindResume
	}
	err := c.send(kind, uint64(deadline), waiter{deadline: int64(deadline), arms: true}, -1)
	if err == nil {
		c.untold.Store(false)
	}
	return errors.Join(failed, err)
}

// Disarm removes the deadline, because Postgres is stopped or in recovery. What is still suspended is killed.
func (c *Client) Disarm() error {
	c.children.EndSuspension()
	return c.send(kindDisarm, 0, waiter{arms: true}, -1)
}

// Confirmed is the deadline that the watchdog has confirmed last, 0 when there is none.
func (c *Client) Confirmed() time.Duration { return time.Duration(c.confirmed.Load()) }

// Overdue reports whether the watchdog may have suspended the other processes. It does that without PID 1, which may be stalled.
func (c *Client) Overdue() bool {
	deadline := c.Confirmed() // first: it is reset after lapsed is set
	return (deadline != 0 && deadline <= Now()) || c.lapsed.Load()
}

// Hold gives the watchdog a copy of a connection's socket and returns when it has confirmed that it holds it.
// Release takes the copy back; it does not wait and may be called more than once. A hold ends with the watchdog.
func (c *Client) Hold(ctx context.Context, conn syscall.Conn) (release func(), err error) {
	raw, err := conn.SyscallConn()
	if err != nil {
		return nil, fmt.Errorf("give the watchdog a link: %w", err)
	}
	c.mu.Lock()
	c.holdID++
	id := c.holdID
	c.mu.Unlock()
	var inner error
	err = raw.Control(func(fd uintptr) { inner = c.call(ctx, kindHold, id, waiter{}, int(fd)) })
	release = sync.OnceFunc(func() { _ = c.send(kindRelease, id, waiter{}, -1) })
	if err := errors.Join(err, inner); err != nil {
		release() // it may have arrived
		return nil, fmt.Errorf("give the watchdog a link: %w", err)
	}
	return release, nil
}

// Done is closed when the watchdog process has exited.
func (c *Client) Done() <-chan struct{} { return c.child.Done() }

// Close stops the watchdog and waits for it to exit. Links that it held close with it.
func (c *Client) Close() {
	_ = c.send(kindQuit, 0, waiter{}, -1)
	select {
	case <-c.child.Done():
	case <-time.After(writeTimeout):
		_ = c.child.Kill()
		<-c.child.Done()
	}
	_ = c.conn.Close()
}

// Bounds of the restart backoff.
const (
	minRestartDelay = 10 * time.Millisecond
	maxRestartDelay = 2 * time.Second
)

// Supervise restarts the watchdog until ctx is cancelled. It calls changed with each new client, and with nil when that one
// has exited, strictly in turn: a node without a watchdog takes no lease.
func Supervise(ctx context.Context, opt Options, changed func(*Client, error)) {
	pause := minRestartDelay
	for ctx.Err() == nil {
		started := time.Now()
		c, err := Start(ctx, opt)
		if err == nil {
			changed(c, nil)
			select {
			case <-c.Done():
				err = fmt.Errorf("%w: %s", ErrGone, c.child.Exit())
			case <-ctx.Done():
				err = ctx.Err()
			}
			c.Close()
		}
		changed(nil, err)
		if time.Since(started) > maxRestartDelay {
			pause = minRestartDelay
		}
		poll.Sleep(ctx, pause)
		pause = min(2*pause, maxRestartDelay)
	}
}

// Continue lets processes run again that PID 1 has suspended for another reason than the lease. Only the watchdog can
// do that without ending a suspension for the lease.
func (c *Client) Continue() error { return c.send(kindContinue, 0, waiter{}, -1) }
