// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"context"
	"io"
	"os/exec"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/internal/poll"
	"github.com/pgquorum/pgquorum/internal/procfs"
)

// claimedProcess is a process that stands for a backend.
type claimedProcess struct{ procfs.Process }

func startClaimedProcess(t *testing.T) claimedProcess {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "sleep", "600")
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Wait() })
	process, _ := procfs.NewReader().Stat(cmd.Process.Pid)
	return claimedProcess{process}
}

func (b claimedProcess) isStopped() bool {
	now, _ := procfs.NewReader().Stat(b.PID)
	return now.State == 'T'
}

// terminate calls Terminate, whose query lists the backend if look says so.
func (b claimedProcess) terminate(t *testing.T, c *ClaimedBackends, look func() bool) {
	t.Helper()
	c.p = &Postgres{supervisor: supervisor{server: &server{tail: &logTail{out: io.Discard}}}}
	c.p.sessions.pooled[forMonitoring] = scriptedSession(t, func(string) []row {
		if look() {
			return []row{{strconv.Itoa(b.PID)}}
		}
		return []row{nil}
	})
	if _, err := c.Terminate(t.Context(), []procfs.Process{b.Process}); err != nil {
		t.Fatal(err)
	}
}

// TestBackendLeftStopped: one that a suspension has left stopped is continued before the next query, which may need its locks.
func TestBackendLeftStopped(t *testing.T) {
	b := startClaimedProcess(t)
	var suspended, lookedBefore atomic.Bool
	c := NewClaimedBackends(nil, suspended.Load)
	b.terminate(t, c, func() bool {
		isSecondLook := lookedBefore.Swap(true)
		suspended.Store(isSecondLook)
		return !isSecondLook
	})
	b.awaitStop(t)
	suspended.Store(false)
	b.terminate(t, c, func() bool {
		if b.isStopped() {
			t.Error("the query runs while the backend is stopped")
		}
		return false
	})
}

// TestContinuesOnlyWhatItStopped: another's stop, such as the watchdog's, stays in force (PROTOCOL 4.5.d).
func TestContinuesOnlyWhatItStopped(t *testing.T) {
	b := startClaimedProcess(t)
	if err := unix.Kill(b.PID, unix.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	b.awaitStop(t)
	b.terminate(t, NewClaimedBackends(nil, func() bool { return false }), func() bool { return false })
	if !b.isStopped() {
		t.Error("the backend runs")
	}
}

func (b claimedProcess) awaitStop(t *testing.T) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if poll.Until(ctx, time.Millisecond, func() (bool, error) { return b.isStopped(), nil }) != nil {
		t.Fatal("the backend is not stopped")
	}
}
