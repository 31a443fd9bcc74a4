// SPDX-License-Identifier: Apache-2.0

//go:build e2e && bench

package e2e

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/e2e/docker"
)

// envInt reads a positive number from the environment.
func envInt(t *testing.T, name string, otherwise int) int {
	t.Helper()
	text := os.Getenv(name)
	if text == "" {
		return otherwise
	}
	n, err := strconv.Atoi(text)
	if err != nil || n < 1 {
		t.Fatalf("%s=%q is not a number above 0", name, text)
	}
	return n
}

// medianAndMax returns both in milliseconds.
func medianAndMax[S any](list []S, of func(S) time.Duration) (p50, most int64) {
	var all []time.Duration
	for _, s := range list {
		all = append(all, of(s))
	}
	slices.Sort(all)
	return all[(len(all)-1)/2].Milliseconds(), all[len(all)-1].Milliseconds()
}

func median(list []float64) float64 {
	slices.Sort(list)
	return list[(len(list)-1)/2]
}

// maxStealPercent is the highest CPU steal time at which a round still counts.
const maxStealPercent = 5.0

// cpuTimes holds the totals of /proc/stat, in ticks.
type cpuTimes struct{ all, stolen, idle int }

func readCPUTimes(t *testing.T) cpuTimes {
	t.Helper()
	text, err := os.ReadFile("/proc/stat")
	if err != nil {
		t.Fatal(err)
	}
	var n [8]int // user, nice, system, idle, iowait, irq, softirq, steal
	if _, err := fmt.Sscanf(string(text), "cpu %d %d %d %d %d %d %d %d", &n[0], &n[1], &n[2], &n[3], &n[4], &n[5], &n[6], &n[7]); err != nil {
		t.Fatalf("read /proc/stat: %v", err)
	}
	p := cpuTimes{stolen: n[7], idle: n[3] + n[4]}
	for _, ticks := range n {
		p.all += ticks
	}
	return p
}

// steal is the CPU steal time since p, in percent.
func (p cpuTimes) steal(t *testing.T) float64 {
	t.Helper()
	now := readCPUTimes(t)
	return 100 * float64(now.stolen-p.stolen) / float64(max(now.all-p.all, 1))
}

// busy is the CPU usage since p, in percent.
func (p cpuTimes) busy(t *testing.T) float64 {
	t.Helper()
	now := readCPUTimes(t)
	return 100 - 100*float64(now.idle-p.idle+now.stolen-p.stolen)/float64(max(now.all-p.all, 1))
}

// processCPUTime reads the CPU clock of a process. The ticks of /proc are too coarse.
func processCPUTime(p docker.Process) (time.Duration, error) {
	var used unix.Timespec
	err := unix.ClockGettime(int32(^p.Pid<<3|2), &used) // as clock_getcpuclockid computes it
	return time.Duration(used.Nano()), err
}

// runPGTool runs a PostgreSQL client program in a container, over the Unix socket.
func runPGTool(ctx context.Context, c docker.Container, program string, args ...string) (string, error) {
	res, err := c.Exec(ctx, append([]string{program, "-U", "postgres", "-d", "postgres"}, args...)...)
	if err == nil && res.Code != 0 {
		err = fmt.Errorf("%s %q: exit code %d: %s", program, args, res.Code, res.Stderr)
	}
	return strings.TrimSpace(res.Stdout), err
}

// parseTPS extracts the tps from pgbench's output.
func parseTPS(text string) (float64, error) {
	_, rest, ok := strings.Cut(text, "\ntps = ")
	word, _, _ := strings.Cut(rest, " ")
	n, err := strconv.ParseFloat(word, 64)
	if !ok || err != nil || n == 0 {
		return 0, fmt.Errorf("read the rate of pgbench: %w: %s", err, text)
	}
	return n, nil
}
