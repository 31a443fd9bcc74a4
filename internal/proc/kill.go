// SPDX-License-Identifier: Apache-2.0

package proc

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"

	"github.com/pgquorum/pgquorum/internal/poll"
	"github.com/pgquorum/pgquorum/internal/procfs"
)

// A primary that is being replaced must be certain that it commits nothing more; that is its "fence". To kill the
// postmaster is not enough, because backends outlive it and go on committing. So every process is killed
// (PROTOCOL 4.5.b).
//
// kill(-1, SIGKILL) does that in one step, which no fork escapes. But it is safe only in the container's own PID
// namespace: in a shared one it would hit unrelated processes. There, our descendants are killed one by one instead.

// initialPidNamespace is the fixed name of the host's PID namespace (PROC_PID_INIT_INO).
const initialPidNamespace = "pid:[4026531836]"

// Scope says which processes KillAll may kill.
type Scope struct {
	// Own: this program is PID 1 of a PID namespace other than the host's, and /proc shows that namespace. Only then
	// may it kill everything else there.
	Own bool
	Why string // when not Own
}

// deathSignal is what a child gets when this program begins to die. The kernel kills a whole namespace a moment later,
// and the postmaster must not die before that: an apply worker would stop waiting for standbys, and confirm rows to
// its publisher that none of them has (PROTOCOL 3.7.c).
func (s Scope) deathSignal() syscall.Signal {
	if s.Own {
		return syscall.SIGSTOP
	}
	return syscall.SIGKILL
}

// FindScope finds out whether this program owns its PID namespace. When in doubt, it does not.
func FindScope() Scope {
	if pid := os.Getpid(); pid != 1 {
		return Scope{Why: fmt.Sprintf("not PID 1 of the container, but %d", pid)}
	}
	if err := OwnNamespace(); err != nil {
		return Scope{Why: err.Error()}
	}
	return Scope{Own: true}
}

// OwnNamespace returns nil if this process is certainly in a PID namespace other than the host's, and /proc shows that
// namespace.
func OwnNamespace() error {
	link, err := os.Readlink("/proc/self/ns/pid")
	if err != nil {
		return fmt.Errorf("read pid namespace: %w", err)
	}
	if link == initialPidNamespace {
		return errors.New("the pid namespace is the host's")
	}
	status, err := os.ReadFile("/proc/self/status")
	if err != nil {
		return fmt.Errorf("read pid namespace: %w", err)
	}
	for line := range strings.Lines(string(status)) {
		ids, ok := strings.CutPrefix(line, "NSpid:")
		if !ok {
			continue
		}
		// Our pid in the namespace that /proc shows, then in each one below it down to our own.
		if f := strings.Fields(ids); len(f) != 1 || f[0] != fmt.Sprint(os.Getpid()) {
			return fmt.Errorf("/proc shows another pid namespace than ours (NSpid %s)", strings.Join(f, " "))
		}
		return nil
	}
	return errors.New("the kernel does not report pid namespaces (no NSpid)")
}

// Scope returns which processes KillAll may kill.
func (c *Children) Scope() Scope { return c.scope }

// KillAll kills every other process in scope. As PID 1 of our own namespace that is one kill(-1, SIGKILL), after which
// no process there runs user code again. Otherwise it kills our descendants one by one until none is alive. A
// concurrent Start fails with ErrKilled.
//
// It takes no lock and starts nothing, because a fence must not block.
func (c *Children) KillAll() error {
	c.gen.Add(1)
	c.killing.Store(true)
	defer c.EndSuspension()
	if c.scope.Own {
		return KillNamespace()
	}
	return KillDescendants(os.Getpid())
}

// IsStop reports whether a signal asks the container to stop.
func IsStop(sig os.Signal) bool {
	return sig == syscall.SIGINT || sig == syscall.SIGTERM || sig == syscall.SIGQUIT
}

// realUIDMu is held while our real user id is changed.
var realUIDMu sync.Mutex

// Signal is kill(2), for a process or a group. It also works when root lacks CAP_KILL: a process may be signalled by
// one with the same real user, so we take that user id for a moment. Our rights do not change, because they depend on
// the effective user.
func Signal(to int, sig syscall.Signal) error {
	err := syscall.Kill(to, sig)
	if !errors.Is(err, syscall.EPERM) || os.Geteuid() != 0 {
		return err
	}
	info, err := os.Stat(fmt.Sprintf("/proc/%d", max(to, -to)))
	if err != nil {
		return syscall.ESRCH
	}
	realUIDMu.Lock()
	defer realUIDMu.Unlock()
	own := os.Getuid()
	if err := syscall.Setresuid(int(info.Sys().(*syscall.Stat_t).Uid), -1, -1); err != nil {
		return fmt.Errorf("take on the user of process %d: %w", to, err)
	}
	return errors.Join(syscall.Kill(to, sig), syscall.Setresuid(own, -1, -1))
}

// killRounds limits the scans of KillDescendants. Each kills all that it finds, so another is needed only for processes
// forked meanwhile.
const killRounds = 1000

// KillNamespace is kill(-1, SIGKILL). The kernel spares the caller and PID 1. Call it only in our own PID namespace.
func KillNamespace() error {
	if err := syscall.Kill(-1, syscall.SIGKILL); err != nil && err != syscall.ESRCH {
		return fmt.Errorf("kill every process of the container: %w", err)
	}
	return nil
}

// KillDescendants kills the descendants of root one by one, except the caller, until none is alive. Orphans count
// only if root is their reaper.
func KillDescendants(root int) error {
	self := os.Getpid()
	for range killRounds {
		all, err := procfs.List()
		if err != nil {
			return fmt.Errorf("kill descendants of %d: %w", root, err)
		}
		alive := 0
		for _, p := range procfs.Descendants(all, root) {
			if p.PID == self || p.Dead() {
				continue
			}
			if err := syscall.Kill(p.PID, syscall.SIGKILL); err == nil {
				alive++
			}
		}
		if alive == 0 {
			return nil
		}
	}
	return fmt.Errorf("kill descendants of %d: some still live after %d rounds", root, killRounds)
}

// Gone waits until no process is left that KillAll would kill, except children started with Aside. Zombies and other
// users' processes, such as an operator's shell, do not count.
func (c *Children) Gone(ctx context.Context) error {
	self := os.Getpid()
	for pace := poll.Begin(exitPollInterval); ; {
		all, err := procfs.List()
		if err != nil {
			return err
		}
		if !c.scope.Own {
			all = procfs.Descendants(all, self)
		}
		c.mu.Lock() // every process that was forked before the list was read is registered by now
		left := slices.DeleteFunc(all, func(p procfs.Process) bool {
			return p.PID == self || p.Dead() || c.aside[p.PID] || syscall.Kill(p.PID, 0) != nil
		})
		c.mu.Unlock()
		if len(left) == 0 {
			c.killing.Store(false)
			return nil
		}
		if c.killing.Load() {
			killSuspended(left)
		}
		if !pace.Next(ctx) {
			return fmt.Errorf("wait for %d processes to exit, first %s (pid %d): %w",
				len(left), left[0].Comm(), left[0].PID, ctx.Err())
		}
	}
}

// killSuspended kills processes for whose exit a kill would otherwise wait in vain:
//
//  1. KillAll kills Postgres and the watchdog, because the lease has run out.
//  2. A short program starts, such as a check of the configuration.
//  3. The next watchdog is told the same deadline, which stands until the kill has ended, and so that program is suspended.
func killSuspended(processes []procfs.Process) {
	for _, p := range processes {
		if p.State == 'T' {
			_ = syscall.Kill(p.PID, syscall.SIGKILL) // it may have been killed meanwhile
		}
	}
}
