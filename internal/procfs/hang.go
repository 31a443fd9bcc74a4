// SPDX-License-Identifier: Apache-2.0

package procfs

import (
	"sync"
	"time"
)

// HangDetector measures how long a process has hung: stopped by a signal or debugger, or in uninterruptible sleep,
// without any CPU time since. A slow or CPU-starved process does not hang, because it runs occasionally or is runnable.
type HangDetector struct {
	mu       sync.Mutex
	reader   *Reader
	pid      int
	cpuTime  uint64
	progress uint64
	since    time.Time
}

// Poll returns how long one of pids has hung. It tracks the first hung process until that runs or progress changes: a
// process that has not run is still in the same wait.
func (h *HangDetector) Poll(progress uint64, pids ...int) time.Duration {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.reader == nil {
		h.reader = NewReader()
	}
	now := time.Now()
	if h.pid != 0 && progress == h.progress {
		if ran, hangs := h.isBlocked(h.pid); hangs && ran == h.cpuTime {
			return now.Sub(h.since)
		}
	}
	h.pid = 0
	for _, pid := range pids {
		if ran, hangs := h.isBlocked(pid); hangs {
			h.pid, h.cpuTime, h.progress, h.since = pid, ran, progress, now
			break
		}
	}
	return 0
}

// isBlocked reports whether a process may be hung, and its CPU time. Without schedstat, uninterruptible sleep cannot be
// told from slow I/O and does not count.
func (h *HangDetector) isBlocked(pid int) (ran uint64, hangs bool) {
	p, ok := h.reader.Stat(pid)
	if !ok || (p.State != 'T' && p.State != 't' && p.State != 'D') {
		return 0, false
	}
	ran = h.reader.cpuTime(pid)
	return ran, p.State != 'D' || ran != 0
}
