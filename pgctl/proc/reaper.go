// SPDX-License-Identifier: Apache-2.0

package proc

import (
	"errors"
	"os"
	"os/signal"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/pgctl/procfs"
)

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
	// A cheap test first: is there any zombie child? It may be a registered one, which is reaped elsewhere, so the test
	// only saves the scan.
	var info unix.Siginfo
	err := unix.Waitid(unix.P_ALL, 0, &info, unix.WEXITED|unix.WNOWAIT|unix.WNOHANG, nil)
	if errors.Is(err, syscall.ECHILD) || (err == nil && info.Signo == 0) {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	all, err := procfs.List()
	if err != nil {
		return err
	}
	self := os.Getpid()
	for _, p := range all {
		if p.Parent != self || p.State != 'Z' || c.own[p.PID] != nil {
			continue
		}
		if got, err := unix.Wait4(p.PID, nil, unix.WNOHANG, nil); err == nil && got == p.PID {
			c.reaped.Add(1)
		}
	}
	return nil
}
