// SPDX-License-Identifier: Apache-2.0

package main

import (
	"math"
	"runtime"
	"runtime/debug"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/config"
)

// tuneGateway sets up the runtime of a standalone gateway, or of the node's end of its tunnels.
// Go's variables in the environment have priority.
func tuneGateway(env []string) {
	if config.Lookup(env, "GOMAXPROCS") == "" { // waking another CPU for a few bytes costs more than it gains
		runtime.GOMAXPROCS((runtime.GOMAXPROCS(0) + 1) / 2)
	}
	if config.Lookup(env, "GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(math.MaxInt64) // memory grows with the clients, and no Postgres competes for it
	}
	scheduleAsBatch()
}

// scheduleAsBatch gives all threads SCHED_BATCH, unless the operator has chosen a policy. A packet then does not make
// the gateway preempt its sender, and one wake-up serves several sessions. Children would inherit the policy, but a
// gateway has none. If the kernel refuses, the gateway is just slower.
func scheduleAsBatch() {
	if policy, _, errno := unix.RawSyscall(unix.SYS_SCHED_GETSCHEDULER, 0, 0, 0); errno != 0 || policy != unix.SCHED_NORMAL {
		return
	}
	priority := new(int32) // struct sched_param
	_, _, _ = syscall.AllThreadsSyscall(unix.SYS_SCHED_SETSCHEDULER, 0, unix.SCHED_BATCH, uintptr(unsafe.Pointer(priority)))
}
