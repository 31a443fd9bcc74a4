// SPDX-License-Identifier: Apache-2.0

package archive

import (
	"runtime"
	"testing"
)

// TestCPUShare: the process starts with one CPU, on which nothing would be compressed in parallel.
func TestCPUShare(t *testing.T) {
	runtime.SetDefaultGOMAXPROCS()
	all := runtime.GOMAXPROCS(1)
	defer runtime.SetDefaultGOMAXPROCS()
	var c cpuShare
	for _, busy := range []bool{false, true, true, false, false} {
		c.use(busy)
		if got, want := runtime.GOMAXPROCS(0), map[bool]int{false: 1, true: all}[busy]; got != want {
			t.Errorf("busy %t: %d CPUs, want %d", busy, got, want)
		}
	}
}
