// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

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
	"github.com/pgquorum/pgquorum/e2e/ledger"
)

// witnessLimit is the memory of a witness, in kB.
const witnessLimit = 30 << 10

// TestMembers follows docs/guides/install.md while clients write: of two data nodes and a witness, each is lost in
// turn.
func TestMembers(t *testing.T) {
	onlyVariants(t)
	root := t.TempDir()
	compose := filepath.Join(root, "compose")
	tc := newClusterFromCopy(t, root, "pgq-members", 25491, filepath.Join(compose, "witness.yml"))
	page := newDocShell(t, tc.Environ())
	page.dir = compose
	page.run("install-witness")
	tc.waitRedundant(90 * time.Second)
	tc.checkWitnessFootprint("pg3", 1)

	address, err := tc.Address()
	tc.must(err)
	tc.ledger, err = ledger.Start(tc.ctx, ledger.Options{DSN: address})
	tc.must(err)
	tc.waitForWrite()

	tc.killAndMeasureOutage("pg3", time.Second)
	tc.restartAndVerify("pg3")
	primary := tc.primary()
	tc.killAndMeasureOutage(primary, 45*time.Second)
	if output := page.run("operate-status", " pg ", " "+tc.otherNode(primary)+" "); !strings.Contains(output, "ONE COPY") {
		t.Errorf("the status reports\n%s", output)
	} else {
		t.Log("\n" + output)
	}
	tc.restartAndVerify(primary)

	tc.must(tc.runWitnessOnGatewayImage(compose))
	tc.restartAndVerify("pg3")
	tc.checkWitnessFootprint("pg3", 2)
	itself, err := tc.NodeDSN("pg3")
	tc.must(err)
	tc.waitRoleAt(itself, false)
	tc.killAndMeasureOutage("pg3", time.Second)
	tc.restartAndVerify("pg3")
	tc.stopAndVerify()
}

// killAndMeasureOutage kills a node, waits until clients write again, and checks the outage against most.
func (tc *testCluster) killAndMeasureOutage(node string, most time.Duration) {
	tc.t.Helper()
	began := time.Now()
	tc.must(tc.container(node).Kill(tc.ctx))
	ctx, cancel := tc.withTimeout(most + 30*time.Second)
	defer cancel()
	role := "the third node"
	if node != "pg3" {
		role = "the primary"
		tc.must(docker.Wait(ctx, "a write on one node", func(ctx context.Context) error {
			st, err := tc.AnyStatus(ctx)
			if err == nil && (st.Primary == "" || st.Primary == node) {
				err = errors.New(st.String())
			}
			return err
		}))
	}
	before := tc.ledger.Snapshot().Count(ledger.Acknowledged)
	tc.must(docker.Wait(ctx, "100 more writes", func(context.Context) error {
		return errorIf(tc.ledger.Snapshot().Count(ledger.Acknowledged) < before+100, "there are fewer")
	}))
	outage, _ := tc.ledger.Snapshot().Since(began.Add(-time.Second)).Outage()
	tc.t.Logf("%s is lost: writes stopped for %s", role, outage.Round(10*time.Millisecond))
	if outage > most {
		tc.t.Errorf("that is more than %s", most)
	}
}

// restartAndVerify restarts a node, waits for redundancy, and checks that no acknowledged row is lost.
func (tc *testCluster) restartAndVerify(node string) {
	tc.t.Helper()
	c := tc.container(node)
	if s, err := c.State(tc.ctx); err == nil && !s.Running {
		tc.must(c.Restart(tc.ctx))
	}
	ctx, cancel := tc.withTimeout(time.Minute)
	defer cancel()
	tc.must(docker.Wait(ctx, "everybody to be back", func(ctx context.Context) error {
		st, err := tc.Status(ctx, "pg3")
		if err == nil && (!st.Redundant || st.Member("pg3").Role != "witness" || !st.Member("pg1").Linked || !st.Member("pg2").Linked) {
			err = errors.New(st.String())
		}
		return err
	}))
	rep, err := tc.ledger.Verify(tc.ctx, tc.ledger.Snapshot())
	tc.must(err)
	tc.must(rep.Missing())
}

// checkWitnessFootprint checks a witness's memory and number of processes.
func (tc *testCluster) checkWitnessFootprint(node string, processes int) {
	tc.t.Helper()
	c := tc.container(node)
	s, err := c.State(tc.ctx)
	tc.must(err)
	rss, _, _, err := readProcessUsage(fmt.Sprint(s.Pid))
	tc.must(err)
	top, err := docker.Command(tc.ctx, "top", c.ID, "-eo", "pid")
	tc.must(err)
	tc.t.Logf("the witness takes %.1f MB", float64(rss)/1024)
	if n := len(strings.Fields(top.Stdout)) - 1; rss > witnessLimit || n != processes {
		tc.t.Errorf("%d kB in PID 1, at most %d; %d processes, not %d", rss, witnessLimit, n, processes)
	}
}

// runWitnessOnGatewayImage restarts the witness from the gateway image, on the same volume, and with a gateway port.
func (tc *testCluster) runWitnessOnGatewayImage(compose string) error {
	path := filepath.Join(compose, "witness.yml")
	old, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	text := strings.NewReplacer(
		"  pg3:\n", fmt.Sprintf("  pg3:\n    image: %s\n    command: [pgquorum, run]\n    user: \"0\"\n", gatewayImage()),
		"PGQUORUM_ROLE: witness\n", "PGQUORUM_ROLE: witness\n      PGQUORUM_GATEWAY_PORT: 5432\n",
	).Replace(string(old))
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		return err
	}
	return tc.Up(tc.ctx, "pg3")
}

// TestReadReplica: one of three nodes is a learner. It streams asynchronously and is never promoted.
func TestReadReplica(t *testing.T) {
	onlyVariants(t)
	tc := startCluster(t, clusterOptions{project: "pgq-learner", port: 25501, nodeEnv: map[string]map[string]string{"pg3": {"PGQUORUM_ROLE": "learner"}}})
	ctx, cancel := tc.withTimeout(time.Minute)
	defer cancel()
	tc.must(docker.Wait(ctx, "the learner to stream", func(ctx context.Context) error {
		st, err := tc.AnyStatus(ctx)
		if m := st.Member("pg3"); err == nil && (m.Role != "learner" || !m.Streaming || m.Sync || m.WhyNot != "") {
			err = fmt.Errorf("it is %+v", m)
		}
		return err
	}))
	tc.waitSettled("with a learner", time.Minute)
	tc.killAndMeasureOutage("pg3", time.Second)
	tc.stopAndVerify()
}
