// SPDX-License-Identifier: Apache-2.0

package proc

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"syscall"
	"time"
)

// Exit is the exit status of a process.
type Exit struct {
	Code   int            // if it exited normally
	Signal syscall.Signal // if a signal killed it, otherwise 0
	Err    error          // if the status is unknown
}

func newExit(state *os.ProcessState, err error) Exit {
	if err != nil {
		return Exit{Code: 255, Err: err}
	}
	status := state.Sys().(syscall.WaitStatus)
	if status.Signaled() {
		return Exit{Signal: status.Signal()}
	}
	return Exit{Code: status.ExitStatus()}
}

// OK reports whether the process exited with code 0.
func (e Exit) OK() bool { return e == Exit{} }

// Status is the exit code that a shell would report: 128+n for signal n.
func (e Exit) Status() int {
	if e.Signal != 0 {
		return 128 + int(e.Signal)
	}
	return e.Code
}

func (e Exit) String() string {
	switch {
	case e.Err != nil:
		return fmt.Sprintf("exit unknown: %v", e.Err)
	case e.Signal != 0:
		return fmt.Sprintf("killed by signal %d (%s)", int(e.Signal), e.Signal)
	}
	return fmt.Sprintf("exit code %d", e.Code)
}

// Child is a process that we started.
type Child struct {
	pid     int
	name    string
	process *os.Process
	group   bool // it leads a process group
	ended   chan struct{}
	done    chan struct{}
	exit    Exit // valid once done is closed

	// mu is held while the process is reaped or signalled, so that no signal goes to a PID that has been reused.
	mu     sync.Mutex
	reaped bool
}

// watchInterval is how late the exit of a process is noticed that is not our child.
const watchInterval = 50 * time.Millisecond

// Watch returns a Child for a process that another one has started. Its exit status stays unknown.
func Watch(pid int, name string) *Child {
	c := &Child{pid: pid, name: name, ended: make(chan struct{}), done: make(chan struct{})}
	go func() {
		for !errors.Is(syscall.Kill(pid, 0), syscall.ESRCH) {
			time.Sleep(watchInterval)
		}
		c.mu.Lock()
		c.reaped = true
		c.mu.Unlock()
		c.exit = newExit(nil, syscall.ECHILD)
		close(c.ended)
		close(c.done)
	}()
	return c
}

// Pid is the process id. Once Done is closed it may belong to another process.
func (c *Child) Pid() int { return c.pid }

// Ended is closed when the process has exited and was reaped. Processes that it started may still hold its output open:
// see Done.
func (c *Child) Ended() <-chan struct{} { return c.ended }

// Done is closed when the process has exited, was reaped and its output was read.
func (c *Child) Done() <-chan struct{} { return c.done }

// Exit returns the exit status. Call it only after Ended or Done.
func (c *Child) Exit() Exit {
	select {
	case <-c.ended:
		return c.exit
	default:
		panic("proc: exit asked of a running process")
	}
}

// Wait waits for the process. If ctx ends first it returns an error, and the process keeps running.
func (c *Child) Wait(ctx context.Context) (Exit, error) {
	select {
	case <-c.done:
		return c.exit, nil
	case <-ctx.Done():
		return Exit{}, fmt.Errorf("wait for %s (pid %d): %w", c.name, c.pid, context.Cause(ctx))
	}
}

// Finish waits as Wait does, but when ctx ends first it kills the process and its group, and returns when their output
// is closed.
func (c *Child) Finish(ctx context.Context) (Exit, error) {
	exit, err := c.Wait(ctx)
	if err != nil {
		_ = c.Kill()
		<-c.Done()
	}
	return exit, err
}

// Signal sends a signal to the process. It is not an error if the process has exited.
func (c *Child) Signal(sig syscall.Signal) error { return c.send(c.pid, sig) }

// SignalGroup sends a signal to the process group of a child that was started with one. The backends of Postgres are
// not in that group, because each creates its own session.
func (c *Child) SignalGroup(sig syscall.Signal) error {
	if !c.group {
		return c.send(c.pid, sig)
	}
	return c.send(-c.pid, sig)
}

// Kill sends SIGKILL to the process, and to its group if it has one.
func (c *Child) Kill() error { return c.SignalGroup(syscall.SIGKILL) }

func (c *Child) send(to int, sig syscall.Signal) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.reaped {
		return nil
	}
	if err := Signal(to, sig); err != nil && !errors.Is(err, syscall.ESRCH) {
		return fmt.Errorf("send signal %d to %s (pid %d): %w", int(sig), c.name, to, err)
	}
	return nil
}
