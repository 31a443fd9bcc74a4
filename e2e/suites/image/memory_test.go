// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package image

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/e2e/stack"
)

// Limits of an idle node's memory, in kB.
const (
	rssLimit     = 30 << 10 // of PID 1
	gatewayLimit = 20 << 10 // of the gateway, resident
	pssLimit     = 45 << 10 // of all our processes
)

func check(f harness.Footprint, t *testing.T) {
	t.Helper()
	t.Logf("%s: PID 1 has %.1f MB resident, the gateway %.1f MB; %d processes share %.1f MB", f.Node, float64(f.RSS)/1024,
		float64(f.Gateway)/1024, f.ProcessN, float64(f.PSS)/1024)
	if f.RSS > rssLimit {
		t.Errorf("%s: PID 1 has %d kB resident, at most %d", f.Node, f.RSS, rssLimit)
	}
	if f.Gateway == 0 || f.Gateway > gatewayLimit {
		t.Errorf("%s: the gateway has %d kB resident, at most %d", f.Node, f.Gateway, gatewayLimit)
	}
	if f.PSS > pssLimit {
		t.Errorf("%s: all our processes have %d kB (PSS), at most %d", f.Node, f.PSS, pssLimit)
	}
}

// idleStack is an idle cluster with a gateway on every node.
func idleStack(t *testing.T) *stack.Stack {
	t.Helper()
	tc := harness.StartCluster(t, harness.Options{BusyWriters: true, Env: harness.NodeGatewayEnv()})
	tc.Ledger.Stop()
	for _, node := range tc.Nodes() { // a process saves the binaries first
		tc.WaitOutput(node, "ls -d /var/lib/postgresql/pgquorum/kit/$PG_MAJOR", "kit", 0)
	}
	return tc.Stack
}

// releaseWait covers a node's next release of memory, which comes after a quarter of its age. On a busy machine a node is
// minutes old before it is measured.
const releaseWait = 2 * time.Minute

// TestIdleMemory enforces the memory limits of an idle node.
func TestIdleMemory(t *testing.T) {
	s := idleStack(t)
	for _, node := range s.Nodes() {
		var f harness.Footprint
		err := docker.Wait(harness.Deadline(t, releaseWait), node+" to give memory back once it is at rest", func(context.Context) error {
			f = harness.MeasureFootprint(t, s, node)
			return harness.ErrorIf(f.RSS > rssLimit || f.PSS > pssLimit || f.Gateway > gatewayLimit, fmt.Sprintf("PID 1 has %d kB, the gateway %d kB", f.RSS, f.Gateway))
		})
		if err != nil {
			t.Error(err)
		}
		check(f, t)
	}
}
