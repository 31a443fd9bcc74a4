// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"fmt"
	"os"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// A primary whose write of WAL hangs is replaced. But a write may also wait long in the queue of a disk that is merely
// busy, and then a failover would not help. The kernel's count of completed writes tells the two apart.

const (
	// queuedWALGrace is how much longer WAL may wait behind other writes, such as a checkpoint's, than for a dead disk. It is
	// bounded, because the writes may be those of another container.
	queuedWALGrace = 20 * time.Second
	// drainingRate is in writes a second. A disk that completes fewer is of no use, whatever it has queued.
	drainingRate = 20
)

// writeQueue tells a busy block device from a hung one, while a process waits for it (PROTOCOL 5.1.e).
type writeQueue struct {
	located    sync.Once
	statistics string // the kernel's file

	mu          sync.Mutex
	first, last time.Duration // the length of the present wait at its first and its latest reading; zero: no reading
	writes      uint64        // at the first reading
}

// drains reports whether the device has completed writes at a useful rate during the present wait. It takes the length
// of the wait and the device's count of completed writes.
func (q *writeQueue) drains(waited time.Duration, writes uint64) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if newWait := q.last == 0 || waited < q.last; newWait {
		q.first, q.writes = waited, writes
	}
	q.last = waited
	return writes > q.writes && float64(writes-q.writes) >= drainingRate*(waited-q.first).Seconds()
}

// locate finds the device under dir. It does so only once, because stat may hang with the file system.
func (q *writeQueue) locate(dir string) {
	q.located.Do(func() {
		var st unix.Stat_t
		if unix.Stat(dir, &st) == nil {
			q.statistics = fmt.Sprintf("/sys/dev/block/%d:%d/stat", unix.Major(st.Dev), unix.Minor(st.Dev))
		}
	})
}

// completed returns the device's count of writes, or zero for a file system without a block device.
func (q *writeQueue) completed() uint64 {
	text, _ := os.ReadFile(q.statistics)
	if fields := strings.Fields(string(text)); len(fields) > 4 {
		return parseUint(fields[4])
	}
	return 0
}
