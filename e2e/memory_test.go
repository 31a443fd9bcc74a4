// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/stack"
)

// Limits of an idle node's memory, in kB.
const (
	rssLimit     = 30 << 10 // of PID 1
	gatewayLimit = 20 << 10 // of the gateway, resident
	pssLimit     = 45 << 10 // of all our processes
)

// footprint is the resource usage of one node's pgquorum processes.
type footprint struct {
	node     string
	processN int
	rss, pss int // kB
	gateway  int // kB resident
	ticks    int // CPU time since they started
}

// measureFootprint reads /proc on the host: inside the container, the maps of a process that dropped privileges are
// unreadable, and not every daemon allows a privileged exec.
func measureFootprint(t *testing.T, s *stack.Stack, node string) footprint {
	t.Helper()
	ctx := deadline(t, 30*time.Second)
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
	f := footprint{node: node}
	for _, pid := range strings.Fields(top.Stdout)[1:] {
		if other, err := os.Readlink("/proc/" + pid + "/exe"); err != nil || other != exe {
			continue // Postgres, or gone meanwhile
		}
		rss, pss, ticks, err := readProcessUsage(pid)
		if err != nil {
			t.Fatalf("%s: %v", node, err)
		}
		f.processN++
		f.pss += pss
		f.ticks += ticks
		if pid == strconv.Itoa(state.Pid) {
			f.rss = rss
		}
		if args, _ := os.ReadFile("/proc/" + pid + "/cmdline"); strings.Contains(string(args), "\x00gateway\x00") {
			f.gateway = rss
		}
	}
	if f.rss == 0 || f.pss == 0 {
		t.Fatalf("%s: nothing measured: pid %d of %q", node, state.Pid, top.Stdout)
	}
	return f
}

func (f footprint) check(t *testing.T) {
	t.Helper()
	t.Logf("%s: PID 1 has %.1f MB resident, the gateway %.1f MB; %d processes share %.1f MB", f.node, float64(f.rss)/1024,
		float64(f.gateway)/1024, f.processN, float64(f.pss)/1024)
	if f.rss > rssLimit {
		t.Errorf("%s: PID 1 has %d kB resident, at most %d", f.node, f.rss, rssLimit)
	}
	if f.gateway == 0 || f.gateway > gatewayLimit {
		t.Errorf("%s: the gateway has %d kB resident, at most %d", f.node, f.gateway, gatewayLimit)
	}
	if f.pss > pssLimit {
		t.Errorf("%s: all our processes have %d kB (PSS), at most %d", f.node, f.pss, pssLimit)
	}
}

// idleStack is an idle cluster with a gateway on every node.
func idleStack(t *testing.T, project string, port int) *stack.Stack {
	t.Helper()
	tc := startCluster(t, clusterOptions{project: project, port: port, env: nodeGatewayEnv()})
	tc.ledger.Stop()
	return tc.Stack
}

// TestIdleMemory enforces the memory limits of an idle node.
func TestIdleMemory(t *testing.T) {
	s := idleStack(t, "pgq-memory", 26431)
	for _, node := range s.Nodes() {
		var f footprint
		err := docker.Wait(deadline(t, 20*time.Second), node+" to give memory back once it is at rest", func(context.Context) error {
			f = measureFootprint(t, s, node)
			return errorIf(f.rss > rssLimit || f.gateway > gatewayLimit, fmt.Sprintf("PID 1 has %d kB, the gateway %d kB", f.rss, f.gateway))
		})
		if err != nil {
			t.Error(err)
		}
		f.check(t)
	}
}
