// SPDX-License-Identifier: Apache-2.0

package proc

import (
	"runtime"

	"golang.org/x/sys/unix"
)

// spawner runs forks on one thread. PR_SET_PDEATHSIG fires when the *thread* that forked exits. Go terminates
// threads at any time, but never one that is locked by a living goroutine.
type spawner chan func()

// newSpawner starts the thread, and adds nice to its nice value. Its children inherit that, and Go's other threads do not.
func newSpawner(nice int) spawner {
	s := make(spawner)
	go func() {
		runtime.LockOSThread()
		if own, err := threadNice(); err == nil && nice != 0 {
			_ = unix.Setpriority(unix.PRIO_PROCESS, 0, own+nice) // only speed depends on it
		}
		for f := range s {
			f()
		}
	}()
	return s
}

func (s spawner) run(f func()) {
	done := make(chan struct{})
	s <- func() { f(); close(done) }
	<-done
}

func threadNice() (int, error) {
	priority, err := unix.Getpriority(unix.PRIO_PROCESS, 0)
	return 20 - priority, err // the system call avoids negative results
}
