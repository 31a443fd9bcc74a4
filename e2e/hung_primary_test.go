// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"context"
	"errors"
	"path/filepath"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/ledger"
	"github.com/pgquorum/pgquorum/e2e/loop"
	"github.com/pgquorum/pgquorum/e2e/stack"
)

// TestStuck: a hung primary is replaced, and the status, the log and the history give the reason (PROTOCOL 5.1.e).
func TestStuck(t *testing.T) {
	tc, disks := startClusterOnDisks(t, clusterOptions{project: "pgq-stuck", port: 26101}, "/var/lib/postgresql")
	tc.runSteps([]step{
		{"the postmaster is stopped", func(tc *testCluster) { tc.checkStuckFailover("no new connection has been accepted", suspendPostmaster) }},
		{"the disk hangs", func(tc *testCluster) {
			tc.checkStuckFailover("the disk has not responded", disks.hang("/var/lib/postgresql"))
		}},
	})
	tc.stopAndVerify()
}

// TestStuckDisks: a hung WAL disk alone causes a failover, and an unkillable process does not prevent one.
func TestStuckDisks(t *testing.T) {
	onlyVariants(t)
	tc, disks := startClusterOnDisks(t, clusterOptions{project: "pgq-stuck-disks", port: 26106, env: map[string]string{"POSTGRES_INITDB_WALDIR": "/wal/pg_wal"}}, "/var/lib/postgresql", "/wal", "/spare")
	tc.runSteps([]step{
		{"the write-ahead log hangs", func(tc *testCluster) {
			tc.checkSeparateWALDisk()
			tc.checkStuckFailover("the disk has not responded", disks.hang("/wal"))
		}},
		{"a session cannot be killed", disks.unkillable},
	})
	tc.stopAndVerify()
}

// unkillable blocks a backend of the primary on a frozen disk that the node does not otherwise need, then kills the
// postmaster.
func (d disks) unkillable(tc *testCluster) {
	before := tc.waitRedundant(time.Minute)
	ctx, cancel := tc.withTimeout(2 * time.Minute)
	defer cancel()
	_, err := tc.exec(ctx, before.Primary, `[ $(stat -Lc %d /spare) != $(stat -Lc %d $PGDATA/pg_wal/.) ] && install -o postgres /dev/null /spare/file`)
	tc.must(err)
	thaw, err := d.hang("/spare")(ctx, tc, before.Primary)
	tc.must(err)
	_, err = tc.exec(ctx, before.Primary, `psql -XAtqU postgres -c "select pg_backend_pid()" -c "copy (select 1) to '/spare/file'" >/tmp/session 2>&1 &
		until grep -qs "^State:.D" /proc/$(head -1 /tmp/session)/status; do sleep 0.01; done; kill -9 $(head -1 $PGDATA/postmaster.pid)`)
	tc.must(err)
	tc.waitReplaced(ctx, before, time.Now())
	tc.waitOutput(before.Primary, "pgquorum status", "wait for 1 processes to exit", 0)
	tc.must(thaw(ctx))
	tc.waitSettled("the session has ended", 2*time.Minute)
}

// waitReplaced waits until another node accepts writes.
func (tc *testCluster) waitReplaced(ctx context.Context, before stack.Status, fault time.Time) {
	tc.t.Helper()
	after, err := tc.waitEpoch(ctx, before.Epoch)
	tc.must(err)
	tc.must(tc.ledger.WaitAck(ctx))
	if after.Primary == before.Primary {
		tc.t.Fatalf("%s is the primary again, in epoch %d", after.Primary, after.Epoch)
	}
	outage, _ := tc.ledger.Snapshot().Since(fault.Add(-time.Second)).Outage()
	tc.t.Logf("another node serves after %s; outage %s", time.Since(fault).Round(time.Millisecond), outage.Round(time.Millisecond))
}

// checkSeparateWALDisk checks that every node has its WAL on a separate disk.
func (tc *testCluster) checkSeparateWALDisk() {
	tc.t.Helper()
	for _, n := range tc.Nodes() {
		_, err := tc.exec(tc.ctx, n, `[ $(stat -Lc %d $PGDATA/base) != $(stat -Lc %d $PGDATA/pg_wal/.) ]`)
		tc.must(err)
	}
}

// disks maps "pg1:/mount/point" to a node's disk.
type disks map[string]*loop.Disk

// startClusterOnDisks starts a cluster whose nodes have a small loop device at each of these mount points.
func startClusterOnDisks(t *testing.T, set clusterOptions, places ...string) (*testCluster, disks) {
	t.Helper()
	if err := loop.Available(); err != nil {
		t.Skip(err)
	}
	all, root := disks{}, t.TempDir()
	set.mounts = map[string]string{}
	for _, n := range []string{"pg1", "pg2", "pg3"} {
		for _, p := range places {
			d, err := loop.Mount(t.Context(), filepath.Join(root, n, p), 700)
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() {
				if err := d.Unmount(context.Background()); err != nil {
					t.Error(err)
				}
			})
			all[n+":"+p], set.mounts[n+":"+p] = d, d.Dir
		}
	}
	tc := startCluster(t, set)
	t.Cleanup(func() { // before the containers are removed, which a hanging process would prevent
		for _, d := range all {
			if err := d.Thaw(); err != nil {
				t.Error(err)
			}
		}
	})
	return tc, all
}

func (d disks) hang(place string) func(context.Context, *testCluster, string) (healFunc, error) {
	return func(ctx context.Context, _ *testCluster, node string) (healFunc, error) {
		disk := d[node+":"+place]
		return func(context.Context) error { return disk.Thaw() }, disk.Freeze(ctx)
	}
}

// suspendPostmaster sends SIGSTOP to the postmaster. Its backends keep running.
func suspendPostmaster(ctx context.Context, tc *testCluster, node string) (healFunc, error) {
	line := `p=$(head -1 $PGDATA/postmaster.pid); kill -STOP $p; until grep -q "^State:.T" /proc/$p/status; do sleep 0.01; done; psql -XAtqU postgres -c "select 1" & sleep 0.3; kill $!`
	answer, err := tc.exec(ctx, node, line)
	if answer == "1" {
		err = errors.New("a new session was let in")
	}
	return nil, err // the election kills it
}

// Bounds of the failover time. A cause under 5.1.e must last for 10 s.
const (
	minStuckFailover = 9 * time.Second
	maxStuckFailover = 30 * time.Second
)

// checkStuckFailover hangs the primary, and checks that another node takes over in time and that the reason is
// reported.
func (tc *testCluster) checkStuckFailover(says string, inject func(context.Context, *testCluster, string) (healFunc, error)) {
	tc.t.Helper()
	ctx, cancel := tc.withTimeout(3 * time.Minute)
	defer cancel()
	before := tc.waitRedundant(time.Minute)
	dsn, err := tc.DSN()
	tc.must(err)
	reconnecting, err := ledger.Start(ctx, ledger.Options{DSN: dsn, Anew: true})
	tc.must(err)
	tc.must(reconnecting.WaitAck(ctx))
	at := time.Now()
	undo, err := inject(ctx, tc, before.Primary)
	tc.must(err)
	tc.waitOutput(tc.otherNode(before.Primary), "pgquorum status", before.Primary+": TROUBLE: "+says, 0)
	after, err := tc.waitEpoch(ctx, before.Epoch)
	tc.must(err)
	tc.must(errors.Join(reconnecting.WaitAck(ctx), tc.ledger.WaitAck(ctx)))
	took := time.Since(at)
	if after.Primary == before.Primary || took < minStuckFailover || took > maxStuckFailover {
		tc.t.Errorf("%s is the primary after %s, and before it was %s", after.Primary, took, before.Primary)
	}
	new, _ := reconnecting.Stop().Since(at.Add(-time.Second)).Outage()
	old, _ := tc.ledger.Snapshot().Since(at.Add(-time.Second)).Outage()
	tc.t.Logf("another node serves after %s; outage of new clients %s, of old ones %s", took.Round(time.Millisecond), new.Round(time.Millisecond), old.Round(time.Millisecond))
	tc.waitOutput(after.Primary, "pgquorum explain", says, 0)
	waitLog(tc.t, tc.container(before.Primary), `postgres is stuck`, 1)
	if undo != nil {
		tc.must(undo(ctx))
	}
	tc.waitSettled("healed", 2*time.Minute)
}
