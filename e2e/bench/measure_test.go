// SPDX-License-Identifier: Apache-2.0

//go:build e2e && bench

package bench

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/e2e/internal/stats"
)

// medianAndMax returns both in milliseconds.
func medianAndMax[S any](list []S, of func(S) time.Duration) (p50, most int64) {
	var all []time.Duration
	for _, s := range list {
		all = append(all, of(s))
	}
	return stats.Median(all).Milliseconds(), slices.Max(all).Milliseconds()
}

// maxStealPercent is the highest CPU steal time at which a round still counts.
const maxStealPercent = 5.0

// steal is the CPU steal time since p, in percent.
func steal(p harness.CpuTimes, t *testing.T) float64 {
	t.Helper()
	now := harness.ReadCPUTimes(t)
	return 100 * float64(now.Stolen-p.Stolen) / float64(max(now.All-p.All, 1))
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

// unlessShort chooses a benchmark's size. Under -short a benchmark only shows that it still runs.
func unlessShort[T int | string | time.Duration](full, short T) T {
	if testing.Short() {
		return short
	}
	return full
}
