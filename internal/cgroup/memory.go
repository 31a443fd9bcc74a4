// SPDX-License-Identifier: Apache-2.0

package cgroup

import (
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// Self lists the cgroups of this process.
const Self = "/proc/self/cgroup"

// noLimit is below what cgroup v1 reports for no limit, which depends on the page size.
const noLimit = 1 << 60

// MemoryLimit returns the lowest memory limit in bytes of the process's cgroup and its visible ancestors, or 0 if it
// finds none. self is the text of Self. Without a cgroup namespace, dir may be the root of the host's hierarchy.
func MemoryLimit(dir, self string) int64 {
	v2, v1 := "/", "/"
	for line := range strings.Lines(self) {
		switch f := strings.SplitN(strings.TrimSpace(line), ":", 3); {
		case len(f) < 3:
		case f[1] == "":
			v2 = f[2]
		case slices.Contains(strings.Split(f[1], ","), "memory"):
			v1 = f[2]
		}
	}
	// Above memory.high the kernel throttles the processes, which is as bad for a database.
	limit := min(lowest(dir, v2, "memory.max"), lowest(dir, v2, "memory.high"), lowest(filepath.Join(dir, "memory"), v1, "memory.limit_in_bytes"))
	stat, _ := os.ReadFile(filepath.Join(dir, "memory", "memory.stat")) // v1 only; it covers ancestors that are not visible
	for line := range strings.Lines(string(stat)) {
		if value, ok := strings.CutPrefix(line, "hierarchical_memory_limit "); ok {
			limit = min(limit, parseLimit(value))
		}
	}
	if limit == noLimit {
		return 0
	}
	return limit
}

// lowest returns the lowest limit in a file of a cgroup and of its ancestors.
func lowest(root, group, file string) int64 {
	limit := int64(noLimit)
	for group = path.Clean("/" + group); ; group = path.Dir(group) {
		if text, err := os.ReadFile(filepath.Join(root, group, file)); err == nil {
			limit = min(limit, parseLimit(string(text)))
		}
		if group == "/" {
			return limit
		}
	}
}

func parseLimit(text string) int64 {
	if n, err := strconv.ParseInt(strings.TrimSpace(text), 10, 64); err == nil && n > 0 {
		return min(n, noLimit)
	}
	return noLimit // "max"
}

// Memory is in bytes. The page cache counts as available. A Total of zero means unlimited or unknown.
type Memory struct{ Total, Available int64 }

// OwnMemory returns the memory under MemoryLimit.
func OwnMemory(dir, self string) Memory {
	limit := MemoryLimit(dir, self)
	used := sum(dir, "memory.stat", "memory/memory.stat", map[string]int64{
		"anon": 1, "rss": 1, "shmem": 1, "pagetables": 1, "kernel_stack": 1, "slab_unreclaimable": 1,
	})
	return Memory{limit, limit - used}
}

// HostMemory returns the machine's memory, which bounds every cgroup.
func HostMemory(proc string) Memory {
	field := func(name string) int64 { return sum(proc, "meminfo", "meminfo", map[string]int64{name: 1 << 10}) }
	return Memory{field("MemTotal:"), field("MemAvailable:")}
}
