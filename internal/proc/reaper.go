// SPDX-License-Identifier: Apache-2.0

package proc

import (
	"errors"
	"os"
	"os/signal"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/internal/procfs"
)

// The reaper waits for the orphans that this process inherits, which would otherwise remain as zombies. It must not
// take the exit status of a child that Start has registered in Children.own, for which another goroutine waits. So it
// never reaps "any child": it first learns a zombie's PID, and reaps exactly that one. Children.mu keeps it from seeing
// a child that is not registered yet.

// wakeReaper makes the reaper scan for orphans now.
func (c *Children) wakeReaper() {
	select {
	case c.wake <- struct{}{}:
	default:
	}
}

func (c *Children) reaper() {
	defer close(c.done)
	chld := make(chan os.Signal, 1)
	signal.Notify(chld, syscall.SIGCHLD)
	defer signal.Stop(chld)
	tick := time.NewTicker(c.opt.Tick)
	defer tick.Stop()
	for {
		if err := c.reapOrphans(); err != nil {
			c.opt.Logger.Warn("reap orphans", "err", err)
		}
		select {
		case <-chld:
		case <-c.wake:
		case <-tick.C:
		case <-c.stop:
			return
		}
	}
}

// reapOrphans reaps zombies that are our children but were not started by us.
func (c *Children) reapOrphans() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	// Hundreds exit after a kill, and a scan of /proc for each would delay the failover. One is needed only behind a
	// registered child, which is reaped elsewhere.
	for {
		pid, err := nextZombie()
		if errors.Is(err, syscall.ECHILD) || (err == nil && pid == 0) {
			return nil
		}
		if err != nil || c.own[pid] != nil || !c.reap(pid) {
			break
		}
	}
	all, err := procfs.List()
	if err != nil {
		return err
	}
	self := os.Getpid()
	for _, p := range all {
		if p.Parent == self && p.State == 'Z' && c.own[p.PID] == nil {
			c.reap(p.PID)
		}
	}
	return nil
}

func (c *Children) reap(pid int) bool {
	got, err := unix.Wait4(pid, nil, unix.WNOHANG, nil)
	if err != nil || got != pid {
		return false
	}
	c.reaped.Add(1)
	return true
}

// nextZombie returns a child that has exited, without reaping it, or 0.
func nextZombie() (int, error) {
	var info struct { // siginfo_t, whose si_pid package unix hides
		_   [3]int32
		_   [0]uintptr
		pid int32
		_   [unsafe.Sizeof(unix.Siginfo{})]byte
	}
	err := unix.Waitid(unix.P_ALL, 0, (*unix.Siginfo)(unsafe.Pointer(&info)), unix.WEXITED|unix.WNOWAIT|unix.WNOHANG, nil)
	return int(info.pid), err
}
