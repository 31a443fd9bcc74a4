// SPDX-License-Identifier: Apache-2.0

package proc

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"syscall"

	"github.com/pgquorum/pgquorum/internal/procfs"
)

// A primary may serve only while it has a lease, the voters' permission for a limited time. When that runs out,
// Postgres is stopped with SIGSTOP instead of being killed, so that it can go on with all its sessions if the lease is
// renewed (PROTOCOL 4.5).
//
// In the container's own PID namespace, one signal stops every process. Elsewhere that would hit unrelated ones, so our
// descendants are stopped one by one.

// SuspendAll stops every process that KillAll would kill, except the given one and those that SuspendNamespace spares.
// Until EndSuspension, a new child is stopped too, unless it is started with Aside.
func (c *Children) SuspendAll(except int) error {
	c.suspended.Store(true)
	if c.scope.Own {
		return SuspendNamespace(except)
	}
	return SuspendDescendants(os.Getpid(), except)
}

// Suspended reports whether SuspendAll was called since the last EndSuspension.
func (c *Children) Suspended() bool { return c.suspended.Load() }

// EndSuspension lets new children run again. It continues no process.
func (c *Children) EndSuspension() { c.suspended.Store(false) }

// suspendNew stops a child that SuspendAll may have missed.
func (c *Children) suspendNew(p *os.Process) {
	if !c.suspended.Load() {
		return
	}
	_ = p.Signal(syscall.SIGSTOP)
	if !c.suspended.Load() { // the others may have been continued before this signal
		_ = p.Signal(syscall.SIGCONT)
	}
}

// SuspendNamespace is kill(-1, SIGSTOP), which no fork escapes. It then continues the process except, unless that is
// zero, and those that are spared. Call it only in our own PID namespace.
func SuspendNamespace(except int) error {
	if err := signalNamespace(syscall.SIGSTOP); err != nil {
		return err
	}
	if except != 0 {
		_ = syscall.Kill(except, syscall.SIGCONT) // it may have exited
	}
	all, err := procfs.List()
	for _, p := range all {
		if p.PID != 1 && spared(p) { // if PID 1 is stopped, somebody else has done that
			_ = syscall.Kill(p.PID, syscall.SIGCONT)
		}
	}
	return err
}

// ContinueNamespace is kill(-1, SIGCONT). Call it only in our own PID namespace.
func ContinueNamespace() error { return signalNamespace(syscall.SIGCONT) }

func signalNamespace(sig syscall.Signal) error {
	if err := syscall.Kill(-1, sig); err != nil && !errors.Is(err, syscall.ESRCH) {
		return fmt.Errorf("signal every process of the container: %w", err)
	}
	return nil
}

// spared reports whether a process runs our own program, and needs no lease: the gateway, an operator's command, or a
// child of PID 1 before its exec, for which PID 1 waits. The archive's sender does need one.
func spared(p procfs.Process) bool {
	if p.Comm() != "pgquorum" {
		return false
	}
	line, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", p.PID))
	_, args, _ := bytes.Cut(line, []byte{0})
	return !bytes.HasPrefix(args, []byte("archive\x00"))
}

// SuspendDescendants stops the descendants of root one by one, until it finds no new one. It leaves out the caller, the
// process except, and those that are spared. A fork that is under way may still complete, so the caller repeats it.
func SuspendDescendants(root, except int) error {
	done := map[int]bool{os.Getpid(): true, except: true}
	for range killRounds {
		all, err := procfs.List()
		if err != nil {
			return fmt.Errorf("stop descendants of %d: %w", root, err)
		}
		before := len(done)
		for _, p := range procfs.Descendants(all, root) {
			if !done[p.PID] && !spared(p) {
				done[p.PID] = true
				_ = syscall.Kill(p.PID, syscall.SIGSTOP) // it may have exited
			}
		}
		if len(done) == before {
			return nil
		}
	}
	return fmt.Errorf("stop descendants of %d: there are still new ones after %d rounds", root, killRounds)
}

// ContinueDescendants continues the descendants of root.
func ContinueDescendants(root int) error {
	all, err := procfs.List()
	if err != nil {
		return fmt.Errorf("continue descendants of %d: %w", root, err)
	}
	for _, p := range procfs.Descendants(all, root) {
		_ = syscall.Kill(p.PID, syscall.SIGCONT) // it may have exited
	}
	return nil
}
