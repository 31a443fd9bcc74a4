// SPDX-License-Identifier: Apache-2.0

package main

import (
	"os"
	"strconv"
	"syscall"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestScheduleAsBatch: the policy belongs to a thread, and any of them may forward a message.
func TestScheduleAsBatch(t *testing.T) {
	needs.Declare(t, needs.Native)
	setNormal := func() syscall.Errno {
		_, _, errno := syscall.AllThreadsSyscall(unix.SYS_SCHED_SETSCHEDULER, 0, unix.SCHED_NORMAL, uintptr(unsafe.Pointer(new(int32))))
		return errno
	}
	if errno := setNormal(); errno == syscall.ENOTSUP {
		t.Skip("Go cannot reach all threads with cgo, which only the race detector uses")
	} else if errno != 0 {
		needs.Missing(t, "the scheduling policy cannot be set: %v", errno)
	}
	defer setNormal()
	scheduleAsBatch()
	threads, err := os.ReadDir("/proc/self/task")
	if err != nil {
		t.Fatal(err)
	}
	for _, thread := range threads {
		id, _ := strconv.Atoi(thread.Name())
		if policy, _, errno := unix.RawSyscall(unix.SYS_SCHED_GETSCHEDULER, uintptr(id), 0, 0); errno == 0 && policy != unix.SCHED_BATCH {
			t.Errorf("thread %d has policy %d", id, policy)
		}
	}
}
