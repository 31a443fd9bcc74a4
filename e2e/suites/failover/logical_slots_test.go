// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package failover

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/e2e/ledger"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestConsumers: a consumer of a failover slot sees every committed row, and no other.
func TestConsumers(t *testing.T) {
	needs.Declare(t, needs.Long)
	runConsumers(t, harness.Image())
}

// TestConsumersOn17 is the same on the first version that has failover slots.
func TestConsumersOn17(t *testing.T) {
	needs.Declare(t, needs.Nightly)
	runConsumers(t, harness.ImageOf(t, "17"))
}

// runConsumers takes a consumer, which has not asked for a failover slot, through the loss of a primary with unreplicated commits, its
// return, and a switchover to it. A second consumer, whose slot is not converted, is the negative control.
func runConsumers(t *testing.T, image string) {
	tc := harness.StartIdleCluster(t, harness.Options{Image: image, Args: []string{"-c", "wal_level=logical"}})
	tc.StartGateway()
	first := tc.PrimaryNode()
	const looseSlot = "pg_1_sync_1_1" // with the name of a table synchronisation slot, it stays an ordinary one
	for _, slot := range []string{looseSlot, "cdc"} {
		_, err := tc.SQL(tc.Ctx, first, "select pg_create_logical_replication_slot('"+slot+"', 'test_decoding')")
		tc.Must(err)
	}
	dsn, err := tc.DSN()
	tc.Must(err)
	tc.Ledger, err = ledger.Start(tc.Ctx, ledger.Options{DSN: dsn, Writers: 2}) // no row is older than the slots
	tc.Must(err)
	kept, loose := startConsumer(tc, "cdc", "host=db port=5434"), startConsumer(tc, looseSlot, "host=pg1,pg2,pg3 target_session_attrs=read-write")
	waitSlotSynced(tc, "cdc")

	// An unreplicated row: a consumer of an ordinary slot sees it, and then it is lost.
	var changes []time.Time
	_, err = tc.Partition(tc.Ctx, first, harness.PostgresPort, harness.RaftPort, tc.Standbys(first)...) // ends with the container
	tc.Must(err)
	_, err = tc.SQL(tc.Ctx, first, "set synchronous_commit = local; insert into ledger select run, 99, 0 from ledger limit 1")
	tc.Must(err)
	harness.WaitLog(t, loose, "writer[integer]:99", 1)
	changes = append(changes, time.Now())
	tc.Must(tc.ContainerOf(first).Kill(tc.Ctx))
	tc.WaitForWrite()
	waitConsumerCaughtUp(tc, kept)

	tc.Must(tc.ContainerOf(first).Restart(tc.Ctx))
	tc.AwaitRedundancy()
	waitSlotSynced(tc, "cdc")
	changes = append(changes, time.Now())
	_, err = tc.Exec(tc.Ctx, first, "pgquorum switchover "+first)
	tc.Must(err)
	tc.WaitForWrite()

	h := tc.Ledger.Stop()
	waitConsumerCaughtUp(tc, kept)
	stored, err := tc.Ledger.Stored(tc.Ctx)
	tc.Must(err)
	r := ledger.CheckStream(consumedRows(tc, kept), stored)
	if err := r.Err(); err != nil || r.Returns > len(changes) {
		t.Errorf("%d returns: %v", r.Returns, err)
	}
	harness.ReportTime(t, "redelivery-age", redeliveryAge(r.Repeated, h, changes))
	t.Logf("%d rows seen, %d of them twice", len(stored), len(r.Repeated))
	if r := ledger.CheckStream(consumedRows(tc, loose), stored); len(r.Missing) == 0 || len(r.Phantoms) == 0 {
		t.Errorf("an ordinary slot misses %d rows and shows %d that are not there: this test could not fail", len(r.Missing), len(r.Phantoms))
	}
}

// startConsumer runs pg_recvlogical, which reconnects by itself. It exits if its first connection fails, so that has no timeout.
func startConsumer(tc *harness.Cluster, slot, where string) docker.Container {
	tc.T.Helper()
	password, err := tc.Password()
	tc.Must(err)
	return harness.StartContainer(tc.T, docker.Options{
		Image: tc.Image, Env: []string{"PGPASSWORD=" + password}, Name: harness.UniqueName(tc.T) + "-" + slot,
		Flags: []string{"--network", tc.Project() + "_default", "--tmpfs", "/var/lib/postgresql", "--entrypoint", "pg_recvlogical"},
		Args: []string{"-d", where + " user=postgres dbname=postgres", "--slot", slot, "--start", "-f", "-", "-s", "1", "-F", "1",
			"-o", "skip-empty-xacts=1"},
	})
}

// consumedRows are the rows that a consumer has printed.
func consumedRows(tc *harness.Cluster, c docker.Container) ledger.Stream {
	return tc.Ledger.Read(harness.Logs(tc.T, c))
}

// waitConsumerCaughtUp waits until a consumer has seen all rows that are there now.
func waitConsumerCaughtUp(tc *harness.Cluster, c docker.Container) {
	tc.T.Helper()
	stored, err := tc.Ledger.Stored(tc.Ctx)
	tc.Must(err)
	began := time.Now()
	ctx, cancel := tc.WithTimeout(harness.HangTimeout)
	defer cancel()
	tc.Must(docker.Wait(ctx, "the consumer to go on", func(context.Context) error {
		r := ledger.CheckStream(consumedRows(tc, c), stored)
		r.Phantoms = nil // rows that have come since
		return r.Err()
	}))
	tc.T.Logf("the consumer has everything after %s", time.Since(began).Round(time.Millisecond))
}

// waitSlotSynced waits until every standby has a usable synchronized copy of a slot.
func waitSlotSynced(tc *harness.Cluster, slot string) {
	tc.T.Helper()
	began := time.Now()
	ctx, cancel := tc.WithTimeout(harness.HangTimeout)
	defer cancel()
	for _, n := range tc.Standbys(tc.PrimaryNode()) {
		tc.Must(docker.Wait(ctx, n+" to have a copy of the slot", func(ctx context.Context) error {
			there, err := tc.SQL(ctx, n, "select count(*) from pg_replication_slots where synced and not temporary and invalidation_reason is null and slot_name = '"+slot+"'")
			if err == nil && there != "1" {
				err = fmt.Errorf("it has %s", there)
			}
			return err
		}))
	}
	tc.T.Logf("every standby has the slot after %s", time.Since(began).Round(time.Millisecond))
	waitAdvice(tc, "the logical slot "+slot, false)
}

// waitAdvice waits until `pgquorum status` contains text or, if want is false, no longer does.
func waitAdvice(tc *harness.Cluster, text string, want bool) {
	tc.T.Helper()
	ctx, cancel := tc.WithTimeout(harness.HangTimeout)
	defer cancel()
	tc.Must(docker.Wait(ctx, fmt.Sprintf("the status to report %q: %t", text, want), func(ctx context.Context) error {
		output, err := tc.Exec(ctx, tc.PrimaryNode(), "pgquorum status")
		if err == nil && strings.Contains(strings.Join(strings.Fields(output), " "), text) != want {
			err = fmt.Errorf("it reports\n%s", output)
		}
		return err
	}))
}

// redeliveryAge is the longest time between a row that a consumer has seen twice and the nearest change of primary.
func redeliveryAge(twice []ledger.Key, h ledger.History, changes []time.Time) (longest time.Duration) {
	done := map[ledger.Key]time.Time{}
	for _, a := range h {
		done[a.Key] = a.Done
	}
	for _, k := range twice {
		var ages []time.Duration
		for _, c := range changes {
			ages = append(ages, c.Sub(done[k]).Abs())
		}
		longest = max(longest, slices.Min(ages))
	}
	return longest
}
