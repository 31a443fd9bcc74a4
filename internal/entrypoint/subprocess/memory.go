// SPDX-License-Identifier: Apache-2.0

package subprocess

import (
	"fmt"
	"os"
	"runtime/debug"
	"strings"
	"syscall"
)

// GiveBack returns memory to the kernel that this process does not need any more: the heap, and the parts of the program that only its
// start has used. What is needed after all comes back from the kernel's cache, in microseconds for each part.
func GiveBack() {
	debug.FreeOSMemory()
	exe, err := os.Readlink("/proc/self/exe")
	if err != nil {
		return
	}
	maps, err := os.ReadFile("/proc/self/maps")
	if err != nil {
		return
	}
	for line := range strings.Lines(string(maps)) { // 00400000-00b3d000 r-xp 00000000 fe:00 1234 /usr/local/bin/pgquorum
		var from, to uintptr
		var rights string
		n, _ := fmt.Sscanf(line, "%x-%x %s", &from, &to, &rights)
		if n == 3 && !strings.Contains(rights, "w") && strings.HasSuffix(strings.TrimSpace(line), " "+exe) {
			_, _, _ = syscall.Syscall(syscall.SYS_MADVISE, from, to-from, syscall.MADV_DONTNEED) // an error only means that it stays
		}
	}
}
