// SPDX-License-Identifier: Apache-2.0

package gauge

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"runtime"
	"slices"
	"sync/atomic"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/cgroup"
	"golang.org/x/sys/unix"
)

// To find a node whose disk is much slower than its peers', each one writes beside its WAL, as a commit would. A few
// fsyncs are timed in every round of measurements. A trial counts how many larger writes the disk can take, which tells
// a slow disk from a busy one.
//
// A write to a hanging disk cannot be cancelled. So it runs in a goroutine that may outlast the call, and no second one
// starts.

const (
	fsyncSamples = 3
	fsyncBytes   = 8 << 10 // a page of WAL
	fsyncLimit   = 1500 * time.Millisecond
)

// disk writes to a file without a name, which no backup copies and no crash leaves behind.
type disk struct {
	busy    atomic.Bool // a writer runs, and owns file; on a slow disk it outlasts its round
	file    *os.File
	pending atomic.Pointer[stopwatch] // of the write in progress
}

// timeFsync returns the median of a few. One that has not ended counts with its time so far.
func (d *disk) timeFsync(ctx context.Context, dir string) time.Duration {
	times := d.write(ctx, dir, fsyncSamples, fsyncBytes, fsyncLimit)
	if w := d.pending.Load(); w != nil {
		times = append(times, w.elapsed())
	}
	if len(times) == 0 {
		return 0
	}
	slices.Sort(times)
	return times[len(times)/2]
}

// try returns how many writes end in the time of a trial. It does not extrapolate, because a throttled disk allows bursts.
func (d *disk) try(ctx context.Context, dir string) int64 {
	return int64(len(d.write(ctx, dir, cluster.DiskTrialWrites, cluster.DiskTrialBlock, cluster.DiskTrialTime)))
}

// write returns the times of the durable writes that end within the limit.
func (d *disk) write(ctx context.Context, dir string, count, size int, limit time.Duration) (times []time.Duration) {
	if !d.busy.CompareAndSwap(false, true) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	ended := make(chan time.Duration, count)
	go func() {
		defer close(ended)
		defer d.busy.Store(false)
		if err := d.writeBlocks(ctx, dir, size, ended); err != nil && d.file != nil { // others report a full or broken disk
			_ = d.file.Close()
			d.file = nil
		}
	}()
	for {
		select {
		case took, ok := <-ended:
			if !ok {
				return times
			}
			times = append(times, took)
		case <-ctx.Done():
			return times
		}
	}
}

func (d *disk) writeBlocks(ctx context.Context, dir string, size int, ended chan<- time.Duration) error {
	if err := d.open(dir); err != nil {
		return err
	}
	runtime.LockOSThread() // for the stopwatch
	defer runtime.UnlockOSThread()
	block := make([]byte, size)
	_, _ = rand.Read(block) // the file system may compress
	for i := 0; i < cap(ended) && ctx.Err() == nil; i++ {
		w := startStopwatch()
		d.pending.Store(w)
		_, err := d.file.WriteAt(block, 0)
		err = errors.Join(err, unix.Fdatasync(int(d.file.Fd())))
		d.pending.Store(nil)
		if err != nil {
			return err
		}
		ended <- w.elapsed()
	}
	return nil
}

// open keeps the file, because a new one would time the file system's journal. It refuses a file system whose load the
// cgroup does not count, such as NFS or ZFS: a busy one would pass for a slow one.
func (d *disk) open(dir string) (err error) {
	if d.file != nil {
		return nil
	}
	var st unix.Stat_t
	if err := unix.Stat(dir, &st); err != nil {
		return err
	}
	if unix.Major(st.Dev) == 0 {
		return errors.ErrUnsupported
	}
	d.file, err = os.OpenFile(dir, os.O_WRONLY|unix.O_TMPFILE, 0o600)
	return err
}

// stopwatch times a thread, and leaves out its waits for a CPU.
type stopwatch struct {
	thread  int
	starved time.Duration
	began   time.Time
}

func startStopwatch() *stopwatch {
	w := &stopwatch{thread: unix.Gettid()}
	w.starved = w.starvation()
	w.began = time.Now()
	return w
}

// starvation is the total time that the thread has waited in the run queue, and that its cgroup was throttled.
func (w *stopwatch) starvation() time.Duration {
	text, _ := os.ReadFile(fmt.Sprintf("/proc/self/task/%d/schedstat", w.thread))
	return time.Duration(column(string(text), 1)) + cgroup.Throttled(cgroup.Dir)
}

func (w *stopwatch) elapsed() time.Duration {
	took := time.Since(w.began)
	return max(took-(w.starvation()-w.starved), time.Microsecond)
}
