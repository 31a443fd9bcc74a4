// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package harness

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
)

// ReadProcessUsage reads memory in kB and CPU time in ticks.
func ReadProcessUsage(pid string) (rss, pss, ticks int, err error) {
	rollup, err := os.ReadFile("/proc/" + pid + "/smaps_rollup")
	if err != nil {
		return 0, 0, 0, err
	}
	for line := range strings.Lines(string(rollup)) {
		// An error only means that this line does not match.
		_, _ = fmt.Sscanf(line, "Rss: %d kB", &rss)
		_, _ = fmt.Sscanf(line, "Pss: %d kB", &pss)
	}
	stat, err := os.ReadFile("/proc/" + pid + "/stat")
	if err != nil {
		return 0, 0, 0, err
	}
	fields := strings.Fields(string(stat[strings.LastIndexByte(string(stat), ')')+1:]))
	for _, f := range fields[11:13] { // utime, stime
		n, err := strconv.Atoi(f)
		if err != nil {
			return 0, 0, 0, fmt.Errorf("read the times of %s: %w", pid, err)
		}
		ticks += n
	}
	return rss, pss, ticks, nil
}

// ReadWakeups counts the voluntary context switches of all threads of a process.
func ReadWakeups(pid string) int {
	total := 0
	files, _ := filepath.Glob("/proc/" + pid + "/task/*/status")
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			continue // the thread has ended
		}
		for line := range strings.Lines(string(text)) {
			var n int
			// An error only means that this line does not match.
			_, _ = fmt.Sscanf(line, "voluntary_ctxt_switches: %d", &n)
			total += n
		}
	}
	return total
}

// CpuPercent converts the ticks used within d to percent of one core.
func CpuPercent(ticks int, d time.Duration, perSecond string) (float64, error) {
	hz, err := strconv.ParseFloat(strings.TrimSpace(perSecond), 64)
	if err != nil || hz == 0 {
		return 0, fmt.Errorf("read the ticks per second %q: %w", perSecond, err)
	}
	return 100 * float64(ticks) / hz / d.Seconds(), nil
}

// processState is the state letter in /proc/PID/stat, or "" if the process is gone.
func processState(pid int) string {
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return ""
	}
	f := strings.Fields(string(b[strings.LastIndexByte(string(b), ')')+1:]))
	return f[0]
}

// postgresPIDs returns the host PIDs of a container's Postgres, the postmaster first.
func postgresPIDs(c docker.Container) (pids []int, err error) {
	list, err := c.Processes()
	if err != nil {
		return nil, err
	}
	for _, p := range list {
		if p.Name != "postgres" {
			continue
		}
		if child := slices.ContainsFunc(list, func(q docker.Process) bool { return q.Pid == p.Parent && q.Name == "postgres" }); child {
			pids = append(pids, p.Pid)
		} else {
			pids = append([]int{p.Pid}, pids...)
		}
	}
	if len(pids) == 0 {
		return nil, fmt.Errorf("find Postgres: it is not among %v", list)
	}
	return pids, nil
}

// CpuTimes holds the totals of /proc/stat, in ticks.
type CpuTimes struct{ All, Stolen, idle int }

func ReadCPUTimes(t *testing.T) CpuTimes {
	t.Helper()
	text, err := os.ReadFile("/proc/stat")
	if err != nil {
		t.Fatal(err)
	}
	var n [8]int // user, nice, system, idle, iowait, irq, softirq, steal
	if _, err := fmt.Sscanf(string(text), "cpu %d %d %d %d %d %d %d %d", &n[0], &n[1], &n[2], &n[3], &n[4], &n[5], &n[6], &n[7]); err != nil {
		t.Fatalf("read /proc/stat: %v", err)
	}
	p := CpuTimes{Stolen: n[7], idle: n[3] + n[4]}
	for _, ticks := range n {
		p.All += ticks
	}
	return p
}

// Busy is the CPU usage since p, in percent.
func (p CpuTimes) Busy(t *testing.T) float64 {
	t.Helper()
	now := ReadCPUTimes(t)
	return 100 - 100*float64(now.idle-p.idle+now.Stolen-p.Stolen)/float64(max(now.All-p.All, 1))
}

// DescribeMachine names the hardware and the system, for a page of benchmarks.
func DescribeMachine(t *testing.T) string {
	t.Helper()
	return BashIn(t, ".", nil, `echo "$(nproc) CPUs ($(sed -n '/^model name/{s/.*: //p;q}' /proc/cpuinfo)), `+
		`$(awk '/MemTotal/ {printf "%.0f", $2 / 1e6}' /proc/meminfo) GB of memory, Linux $(uname -r), Docker $(docker info -f '{{.ServerVersion}} with {{.Driver}}')"`)
}
