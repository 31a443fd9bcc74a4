// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package harness

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/stack"
)

// WaitingNode is a container that must not bootstrap a cluster, and the reason it must report.
type WaitingNode struct {
	Host, Alias string   // alias: its name on the network; the host's when empty
	Flags       []string // beyond those of a good member
	Status      []string // in what `pgquorum status` prints, its line breaks taken out
	Log         []string
}

// WaitReportsWaiting waits until a node's status and log both give the reason, and checks that it is still healthy.
func WaitReportsWaiting(t *testing.T, c docker.Container, n WaitingNode) {
	t.Helper()
	err := docker.Wait(Deadline(t, HangTimeout), n.Host+" to report what it waits for", func(ctx context.Context) error {
		res, err := c.Exec(ctx, "pgquorum", "status")
		if err != nil {
			return err
		}
		if err := ContainsAll(strings.Join(strings.Fields(res.Stdout), " "), n.Status); err != nil {
			return fmt.Errorf("status, exit code %d: %w (%s)", res.Code, err, res.Stderr)
		}
		if res.Code != 2 {
			return fmt.Errorf("status exits with code %d, not with 2", res.Code)
		}
		text, err := c.Logs(ctx)
		if err != nil {
			return err
		}
		if err := ContainsAll(text, n.Log); err != nil {
			return fmt.Errorf("log: %w", err)
		}
		if res, err := c.Exec(ctx, "pgquorum", "health"); err != nil || res.Code != 0 || !strings.HasPrefix(res.Stdout, "not part of a cluster yet: form a cluster: ") {
			return fmt.Errorf("a node that waits is not healthy, or does not report for what: exit code %d, %s, %w", res.Code, res.Stdout+res.Stderr, err)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	for _, bad := range []string{ReadyLine, "not held twice"} {
		if strings.Contains(Logs(t, c), bad) {
			t.Fatalf("the log has %q all the same", bad)
		}
	}
}

// CheckBootstrapped: the init scripts ran once, on one node.
func CheckBootstrapped(tc *Cluster) {
	tc.WaitSettled("formed")
	all := tc.Logs(tc.Ctx)
	if n := strings.Count(all, "running /docker-entrypoint-initdb.d/10_once.sql"); n != 1 {
		tc.T.Fatalf("the init hook ran %d times on all nodes", n)
	}
	tc.Must(tc.Up(tc.Ctx, stack.Gateway))
	tc.Must(tc.CheckPassword(Deadline(tc.T, HangTimeout)))
	other, err := tc.WithSecrets(tc.Ctx, tc.T.TempDir())
	tc.Must(err)
	if err := other.CheckPassword(tc.Ctx); err == nil || !strings.Contains(err.Error(), "make destroy") {
		tc.T.Errorf("with the password of another checkout: %v", err)
	}
}
