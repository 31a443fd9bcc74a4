// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/ledger"
)

// TestConsumers: a consumer of a failover slot sees every committed row, and no other.
func TestConsumers(t *testing.T) { runConsumers(t, image(), 26201) }

// TestConsumersOn17 is the same on the first version that has failover slots.
func TestConsumersOn17(t *testing.T) {
	onlyVariants(t)
	runConsumers(t, imageOf("17"), 26211)
}

// maxRedeliveryAge is how old a redelivered row may be: the consumer confirms every second, and each standby
// synchronizes the slot every second.
const maxRedeliveryAge = 4 * time.Second

// runConsumers follows docs/guides/logical-replication.md. A consumer goes through the loss of a primary with unreplicated commits, its
// return, and a switchover to it. A second consumer, on an ordinary slot, is the negative control.
func runConsumers(t *testing.T, image string, port int) {
	tc := startIdleCluster(t, clusterOptions{project: fmt.Sprintf("pgq-consumers-%d", port), port: port, image: image, args: []string{"-c", "wal_level=logical"}})
	tc.startGateway(port + 8)
	first := tc.primary()
	shell := newDocShell(t, tc.Environ())
	shell.run("logical-create-slot")
	for _, slot := range []string{"loose", "old"} {
		_, err := tc.sql(tc.ctx, first, "select pg_create_logical_replication_slot('"+slot+"', 'test_decoding')")
		tc.must(err)
	}
	tc.waitAdvice("the logical slot old will be lost at the next failover or switchover", true)
	shell.run("logical-convert-slot")
	tc.waitAdvice("the logical slot old will be lost at the next failover or switchover", false)
	shell.run("logical-drop-slot")
	dsn, err := tc.DSN()
	tc.must(err)
	tc.ledger, err = ledger.Start(tc.ctx, ledger.Options{DSN: dsn, Writers: 2}) // no row is older than the slots
	tc.must(err)
	kept, loose := tc.startConsumer("cdc", "host=db port=5434"), tc.startConsumer("loose", "host=pg1,pg2,pg3 target_session_attrs=read-write")
	tc.waitSlotSynced("cdc")
	if _, err := tc.exec(tc.ctx, first, "pgquorum switchover"); err == nil || !strings.Contains(err.Error(), "would be lost: loose.") {
		t.Fatalf("a switchover that destroys a slot: %v", err)
	}

	// An unreplicated row: a consumer of an ordinary slot sees it, and then it is lost.
	var changes []time.Time
	_, err = tc.partition(tc.ctx, first, postgresPort, raftPort, tc.standbys(first)...) // ends with the container
	tc.must(err)
	_, err = tc.sql(tc.ctx, first, "set synchronous_commit = local; insert into ledger select run, 99, 0 from ledger limit 1")
	tc.must(err)
	waitLog(t, loose, "writer[integer]:99", 1)
	changes = append(changes, time.Now())
	tc.must(tc.container(first).Kill(tc.ctx))
	tc.waitForWrite()
	tc.waitConsumerCaughtUp(kept)

	tc.must(tc.container(first).Restart(tc.ctx))
	tc.waitRedundant(time.Minute)
	tc.waitSlotSynced("cdc")
	changes = append(changes, time.Now())
	_, err = tc.exec(tc.ctx, first, "pgquorum switchover "+first)
	tc.must(err)
	tc.waitForWrite()

	h := tc.ledger.Stop()
	tc.waitConsumerCaughtUp(kept)
	stored, err := tc.ledger.Stored(tc.ctx)
	tc.must(err)
	r := ledger.CheckStream(tc.consumedRows(kept), stored)
	if err := r.Err(); err != nil || r.Returns > len(changes) {
		t.Errorf("%d returns: %v", r.Returns, err)
	}
	tc.checkRedeliveredAreRecent(r.Repeated, h, changes)
	t.Logf("%d rows seen, %d of them twice", len(stored), len(r.Repeated))
	if r := ledger.CheckStream(tc.consumedRows(loose), stored); len(r.Missing) == 0 || len(r.Phantoms) == 0 {
		t.Errorf("an ordinary slot misses %d rows and shows %d that are not there: this test could not fail", len(r.Missing), len(r.Phantoms))
	}
}

// startConsumer runs pg_recvlogical, which reconnects by itself.
func (tc *testCluster) startConsumer(slot, where string) docker.Container {
	tc.t.Helper()
	password, err := tc.Password()
	tc.must(err)
	return startContainer(tc.t, docker.Options{
		Image: tc.image, Env: []string{"PGPASSWORD=" + password}, Name: uniqueName(tc.t) + "-" + slot,
		Flags: []string{"--network", tc.Project() + "_default", "--tmpfs", "/var/lib/postgresql", "--entrypoint", "pg_recvlogical"},
		Args: []string{"-d", where + " user=postgres dbname=postgres connect_timeout=2", "--slot", slot, "--start", "-f", "-", "-s", "1", "-F", "1",
			"-o", "skip-empty-xacts=1"},
	})
}

// consumedRows are the rows that a consumer has printed.
func (tc *testCluster) consumedRows(c docker.Container) ledger.Stream {
	return tc.ledger.Read(logs(tc.t, c))
}

// waitConsumerCaughtUp waits until a consumer has seen all rows that are there now.
func (tc *testCluster) waitConsumerCaughtUp(c docker.Container) {
	tc.t.Helper()
	stored, err := tc.ledger.Stored(tc.ctx)
	tc.must(err)
	began := time.Now()
	ctx, cancel := tc.withTimeout(30 * time.Second)
	defer cancel()
	tc.must(docker.Wait(ctx, "the consumer to go on", func(context.Context) error {
		r := ledger.CheckStream(tc.consumedRows(c), stored)
		r.Phantoms = nil // rows that have come since
		return r.Err()
	}))
	tc.t.Logf("the consumer has everything after %s", time.Since(began).Round(time.Millisecond))
}

// waitSlotSynced waits until every standby has a usable synchronized copy of a slot.
func (tc *testCluster) waitSlotSynced(slot string) {
	tc.t.Helper()
	began := time.Now()
	ctx, cancel := tc.withTimeout(30 * time.Second)
	defer cancel()
	for _, n := range tc.standbys(tc.primary()) {
		tc.must(docker.Wait(ctx, n+" to have a copy of the slot", func(ctx context.Context) error {
			there, err := tc.sql(ctx, n, "select count(*) from pg_replication_slots where synced and not temporary and invalidation_reason is null and slot_name = '"+slot+"'")
			if err == nil && there != "1" {
				err = fmt.Errorf("it has %s", there)
			}
			return err
		}))
	}
	tc.t.Logf("every standby has the slot after %s", time.Since(began).Round(time.Millisecond))
	tc.waitAdvice("the logical slot "+slot, false)
}

// waitAdvice waits until `pgquorum status` contains text or, if want is false, no longer does.
func (tc *testCluster) waitAdvice(text string, want bool) {
	tc.t.Helper()
	ctx, cancel := tc.withTimeout(20 * time.Second)
	defer cancel()
	tc.must(docker.Wait(ctx, fmt.Sprintf("the status to report %q: %t", text, want), func(ctx context.Context) error {
		output, err := tc.exec(ctx, tc.primary(), "pgquorum status")
		if err == nil && strings.Contains(strings.Join(strings.Fields(output), " "), text) != want {
			err = fmt.Errorf("it reports\n%s", output)
		}
		return err
	}))
}

// checkRedeliveredAreRecent checks that what a consumer has seen twice was written shortly before a change of primary.
func (tc *testCluster) checkRedeliveredAreRecent(twice []ledger.Key, h ledger.History, changes []time.Time) {
	tc.t.Helper()
	done := map[ledger.Key]time.Time{}
	for _, a := range h {
		done[a.Key] = a.Done
	}
	for _, k := range twice {
		fresh := false
		for _, c := range changes {
			fresh = fresh || done[k].After(c.Add(-maxRedeliveryAge)) && done[k].Before(c.Add(maxRedeliveryAge))
		}
		if !fresh {
			tc.t.Fatalf("row %+v came twice, and was long confirmed: it was written at %s, and the primary changed at %v", k, done[k], changes)
		}
	}
}
