// SPDX-License-Identifier: Apache-2.0

package procfs_test

import (
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/internal/procfs"
	"github.com/pgquorum/pgquorum/pgctl/pgtest/proctest"
)

// TestHang: a stopped process hangs from the first poll on. A sleeping, running or dead one does not, nor does any
// while there is progress.
func TestHang(t *testing.T) {
	f, idle := proctest.Child(t, "postgres"), proctest.Child(t, "postgres: idle")
	var h procfs.HangDetector
	grows := func(progress uint64, pids ...int) bool {
		t.Helper()
		h.Poll(progress, pids...)
		time.Sleep(time.Millisecond) // the time that is measured
		return h.Poll(progress, pids...) >= time.Millisecond
	}
	if grows(0, f.PID, idle.PID, os.Getpid(), 0, 1<<30) {
		t.Fatal("a process is reported as hung, but none is")
	}
	f.Hold()
	if !grows(0, idle.PID, f.PID) {
		t.Fatal("a stopped process does not hang")
	}
	if d := h.Poll(1, f.PID); d != 0 {
		t.Fatalf("there was progress, and it has hung for %s", d)
	}
	if !grows(1, idle.PID) {
		t.Fatal("the hung process is not tracked once it is no longer listed")
	}
	for range 2 { // the kernel accounts for a run only after it
		f.Continue()
		f.Hold()
	}
	if stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/schedstat", f.PID)); len(stat) > 0 && stat[0] != '0' { // not every kernel has it
		if d := h.Poll(1, f.PID); d != 0 {
			t.Fatalf("a slow process has run between two polls, and has hung for %s", d)
		}
	}
	f.Continue()
	if grows(1, f.PID) {
		t.Fatal("a resumed process still counts as hung")
	}
}
