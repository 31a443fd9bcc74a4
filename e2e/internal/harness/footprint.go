// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package harness

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/stack"
)

// Footprint is the resource usage of one node's pgquorum processes.
type Footprint struct {
	Node     string
	ProcessN int
	RSS, PSS int // kB
	Gateway  int // kB resident
	Ticks    int // CPU time since they started
}

// MeasureFootprint reads /proc on the host: inside the container, the maps of a process that dropped privileges are
// unreadable, and not every daemon allows a privileged exec.
func MeasureFootprint(t *testing.T, s *stack.Stack, node string) Footprint {
	t.Helper()
	ctx := Deadline(t, HangTimeout)
	c, err := s.Container(ctx, node)
	if err != nil {
		t.Fatal(err)
	}
	state, err := c.State(ctx)
	if err != nil {
		t.Fatal(err)
	}
	top, err := docker.Command(ctx, "top", c.ID, "-eo", "pid")
	if err != nil {
		t.Fatal(err)
	}
	exe, err := os.Readlink(fmt.Sprintf("/proc/%d/exe", state.Pid))
	if err != nil {
		t.Fatalf("%s: this test needs root and the daemon's pids: %v", node, err)
	}
	f := Footprint{Node: node}
	for _, pid := range strings.Fields(top.Stdout)[1:] {
		if other, err := os.Readlink("/proc/" + pid + "/exe"); err != nil || other != exe {
			continue // Postgres, or gone meanwhile
		}
		rss, pss, ticks, err := ReadProcessUsage(pid)
		if _, gone := os.Readlink("/proc/" + pid + "/exe"); gone != nil {
			continue // a scrub has ended
		}
		if err != nil {
			t.Fatalf("%s: %v", node, err)
		}
		f.ProcessN++
		f.PSS += pss
		f.Ticks += ticks
		if pid == strconv.Itoa(state.Pid) {
			f.RSS = rss
		}
		if args, _ := os.ReadFile("/proc/" + pid + "/cmdline"); strings.Contains(string(args), "\x00gateway\x00") {
			f.Gateway = rss
		}
	}
	if f.RSS == 0 || f.PSS == 0 {
		t.Fatalf("%s: nothing measured: pid %d of %q", node, state.Pid, top.Stdout)
	}
	return f
}
