// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package membership

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/e2e/ledger"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// witnessLimit is the memory of a witness, in kB.
const witnessLimit = 30 << 10

// startWithWitness starts two data nodes and a witness as docs/guides/layouts.md#a-witness does, in a copy of the compose files.
func startWithWitness(t *testing.T) (*harness.Cluster, *harness.DocShell) {
	t.Helper()
	root := t.TempDir()
	compose := filepath.Join(root, "compose")
	tc := harness.NewClusterFromCopy(t, root, filepath.Join(compose, "witness.yml"))
	page := harness.NewDocShell(t, tc.Environ())
	page.Dir = compose
	page.Run("install-start")
	tc.AwaitRedundancy()
	return tc, page
}

func writeThroughGateway(tc *harness.Cluster) {
	tc.T.Helper()
	address, err := tc.Address()
	tc.Must(err)
	tc.Ledger, err = ledger.Start(tc.Ctx, ledger.Options{DSN: address})
	tc.Must(err)
	tc.WaitForWrite()
}

// TestMembers follows docs/guides/layouts.md#a-witness while clients write: of two data nodes and a witness, each is lost in
// turn.
func TestMembers(t *testing.T) {
	needs.Declare(t, needs.Long)
	tc, page := startWithWitness(t)
	checkWitnessFootprint(tc, "pg3", 1)

	writeThroughGateway(tc)

	killAndMeasureOutage(tc, "pg3")
	restartAndVerify(tc, "pg3")
	primary := tc.PrimaryNode()
	killAndMeasureOutage(tc, primary)
	if output := page.Run("operate-status", " db ", " "+tc.OtherNode(primary)+" "); !strings.Contains(output, "ONE COPY") {
		t.Errorf("the status reports\n%s", output)
	} else {
		t.Log("\n" + output)
	}
	restartAndVerify(tc, primary)

	tc.Must(runWitnessOnGatewayImage(tc, page.Dir))
	restartAndVerify(tc, "pg3")
	checkWitnessFootprint(tc, "pg3", 2)
	itself, err := tc.NodeDSN("pg3")
	tc.Must(err)
	tc.WaitRoleAt(itself, false)
	killAndMeasureOutage(tc, "pg3")
	restartAndVerify(tc, "pg3")
	tc.StopAndVerify()
}

// killAndMeasureOutage kills a node, waits until clients write again, and reports the outage.
func killAndMeasureOutage(tc *harness.Cluster, node string) {
	tc.T.Helper()
	began := time.Now()
	tc.Must(tc.ContainerOf(node).Kill(tc.Ctx))
	ctx, cancel := tc.WithTimeout(harness.HangTimeout)
	defer cancel()
	role := "third-node"
	if node != "pg3" {
		role = "primary"
		tc.Must(docker.Wait(ctx, "a write on one node", func(ctx context.Context) error {
			st, err := tc.AnyStatus(ctx)
			if err == nil && (st.Primary == "" || st.Primary == node) {
				err = errors.New(st.String())
			}
			return err
		}))
	}
	before := tc.Ledger.Snapshot().Count(ledger.Acknowledged)
	tc.Must(docker.Wait(ctx, "100 more writes", func(context.Context) error {
		return harness.ErrorIf(tc.Ledger.Snapshot().Count(ledger.Acknowledged) < before+100, "there are fewer")
	}))
	outage, _ := tc.Ledger.Snapshot().Since(began.Add(-time.Second)).Outage()
	harness.ReportTime(tc.T, role+"-lost", outage)
}

// restartAndVerify restarts a node, waits for redundancy, and checks that no acknowledged row is lost.
func restartAndVerify(tc *harness.Cluster, node string) {
	tc.T.Helper()
	c := tc.ContainerOf(node)
	if s, err := c.State(tc.Ctx); err == nil && !s.Running {
		tc.Must(c.Restart(tc.Ctx))
	}
	ctx, cancel := tc.WithTimeout(harness.HangTimeout)
	defer cancel()
	tc.Must(docker.Wait(ctx, "everybody to be back", func(ctx context.Context) error {
		st, err := tc.Status(ctx, "pg3")
		if err == nil && (!st.Redundant || st.Member("pg3").Role != "witness" || !st.Member("pg1").Linked || !st.Member("pg2").Linked) {
			err = errors.New(st.String())
		}
		return err
	}))
	rep, err := tc.Ledger.Verify(tc.Ctx, tc.Ledger.Snapshot())
	tc.Must(err)
	tc.Must(rep.Missing())
}

// checkWitnessFootprint checks a witness's memory and number of processes.
func checkWitnessFootprint(tc *harness.Cluster, node string, processes int) {
	tc.T.Helper()
	c := tc.ContainerOf(node)
	s, err := c.State(tc.Ctx)
	tc.Must(err)
	tc.Eventually("the witness gives memory back once it is at rest", func(context.Context) error {
		rss, _, _, err := harness.ReadProcessUsage(fmt.Sprint(s.Pid))
		return errors.Join(err, harness.ErrorIf(rss > witnessLimit, fmt.Sprintf("PID 1 has %d kB, more than %d", rss, witnessLimit)))
	})
	top, err := docker.Command(tc.Ctx, "top", c.ID, "-eo", "pid")
	tc.Must(err)
	if n := len(strings.Fields(top.Stdout)) - 1; n != processes {
		tc.T.Errorf("the witness has %d processes, not %d", n, processes)
	}
}

// runWitnessOnGatewayImage restarts the witness from the gateway image, on the same volume, and with a gateway port.
func runWitnessOnGatewayImage(tc *harness.Cluster, compose string) error {
	path := filepath.Join(compose, "witness.yml")
	old, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	text := strings.NewReplacer(
		"  pg3:\n", fmt.Sprintf("  pg3:\n    image: %s\n    command: [pgquorum, run]\n    user: \"0\"\n", harness.GatewayImage()),
		"PGQUORUM_ROLE: witness\n", "PGQUORUM_ROLE: witness\n      PGQUORUM_GATEWAY_PORT: 5432\n",
	).Replace(string(old))
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		return err
	}
	return tc.Up(tc.Ctx, "pg3")
}

// TestReadReplica: one of three nodes is a learner. It streams asynchronously and is never promoted.
func TestReadReplica(t *testing.T) {
	needs.Declare(t, needs.Nightly)
	tc := harness.StartCluster(t, harness.Options{BusyWriters: true, NodeEnv: map[string]map[string]string{"pg3": {"PGQUORUM_ROLE": "learner"}}})
	ctx, cancel := tc.WithTimeout(harness.HangTimeout)
	defer cancel()
	tc.Must(docker.Wait(ctx, "the learner to stream", func(ctx context.Context) error {
		st, err := tc.AnyStatus(ctx)
		if m := st.Member("pg3"); err == nil && (m.Role != "learner" || !m.Streaming || m.Sync || m.WhyNot != "") {
			err = fmt.Errorf("it is %+v", m)
		}
		return err
	}))
	tc.WaitSettled("with a learner")
	killAndMeasureOutage(tc, "pg3")
	tc.StopAndVerify()
}
