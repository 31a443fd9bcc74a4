// SPDX-License-Identifier: Apache-2.0

package cgroup

import (
	"strconv"
	"strings"
	"time"
)

// DiskUsage returns the reads and writes of the cgroup so far, on all devices, and their bytes. Zero means unknown.
func DiskUsage(dir string) (operations, bytes int64) {
	return sum(dir, "io.stat", "blkio/blkio.throttle.io_serviced", map[string]int64{"rios": 1, "wios": 1, "Read": 1, "Write": 1}),
		sum(dir, "io.stat", "blkio/blkio.throttle.io_service_bytes", map[string]int64{"rbytes": 1, "wbytes": 1, "Read": 1, "Write": 1})
}

// Throttled returns how long the cgroup's CPU quota has kept it waiting so far.
func Throttled(dir string) time.Duration {
	return time.Duration(sum(dir, "cpu.stat", "cpu/cpu.stat", map[string]int64{"throttled_usec": 1000, "throttled_time": 1}))
}

// sum adds up the numbers that follow some keys, each in its unit.
func sum(dir, v2, v1 string, units map[string]int64) (total int64) {
	text, _ := read(dir, v2, v1)
	words := strings.Fields(strings.ReplaceAll(text, "=", " "))
	for i := 1; i < len(words); i++ {
		if n, err := strconv.ParseInt(words[i], 10, 64); err == nil {
			total += n * units[words[i-1]]
		}
	}
	return total
}
