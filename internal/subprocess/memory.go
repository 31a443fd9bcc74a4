// SPDX-License-Identifier: Apache-2.0

package subprocess

import (
	"fmt"
	"os"
	"runtime/debug"
	"strings"
	"syscall"
)

// ReleaseMemory returns unused memory to the kernel: free heap, and pages of the binary that only startup needed. Pages that
// are needed again fault back in from the page cache within microseconds.
func ReleaseMemory() {
	debug.FreeOSMemory()
	exe, err := os.Readlink("/proc/self/exe")
	if err != nil {
		return
	}
	maps, err := os.ReadFile("/proc/self/maps")
	if err != nil {
		return
	}
	// 00400000-00b3d000 r-xp 00000000 fe:00 1234 /usr/local/bin/pgquorum.
	for line := range strings.Lines(string(maps)) {
		var from, to uintptr
		var rights string
		n, _ := fmt.Sscanf(line, "%x-%x %s", &from, &to, &rights)
		if n == 3 && !strings.Contains(rights, "w") && strings.HasSuffix(strings.TrimSpace(line), " "+exe) {
			// On error the pages just stay.
			_, _, _ = syscall.Syscall(syscall.SYS_MADVISE, from, to-from, syscall.MADV_DONTNEED)
		}
	}
}
