// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package storage

import (
	"context"
	"errors"
	"maps"
	"path/filepath"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/e2e/ledger"
	"github.com/pgquorum/pgquorum/e2e/loop"
	"github.com/pgquorum/pgquorum/e2e/stack"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestStuck: a hung primary is replaced, and the status, the log and the history give the reason (PROTOCOL 5.1.e).
func TestStuck(t *testing.T) {
	needs.Declare(t, needs.Root)
	shared, disks := shareClusterOnDisks(t, harness.Options{}, "/var/lib/postgresql")
	shared.Run("the postmaster is stopped", func(tc *harness.Cluster) {
		checkStuckFailover(tc, "no new connection has been accepted", suspendPostmaster)
	})
	shared.Run("the disk hangs", func(tc *harness.Cluster) {
		checkStuckFailover(tc, "the disk has not responded", disks.hang("/var/lib/postgresql"))
	})
	shared.Finish()
}

// TestStuckDisks: a hung WAL disk alone causes a failover, and an unkillable process does not prevent one.
func TestStuckDisks(t *testing.T) {
	needs.Declare(t, needs.Long, needs.Root)
	set := harness.Options{Env: map[string]string{"POSTGRES_INITDB_WALDIR": "/wal/pg_wal"}}
	shared, disks := shareClusterOnDisks(t, set, "/var/lib/postgresql", "/wal", "/spare")
	shared.Run("the write-ahead log hangs", func(tc *harness.Cluster) {
		checkSeparateWALDisk(tc)
		checkStuckFailover(tc, "the disk has not responded", disks.hang("/wal"))
	})
	shared.Run("the node's own login hangs", func(tc *harness.Cluster) {
		checkStuckFailover(tc, "the disk has not responded", disks.hangLogins)
	})
	shared.Run("a session cannot be killed", disks.unkillable)
	shared.Finish()
}

// shareClusterOnDisks returns a shared cluster, and a map that always has the disks of the current one.
func shareClusterOnDisks(t *testing.T, set harness.Options, places ...string) (*harness.SharedCluster, disks) {
	t.Helper()
	if err := loop.Available(); err != nil {
		needs.Missing(t, "%v", err)
	}
	current := disks{}
	return harness.ShareFunc(t, func() *harness.Cluster {
		tc, mounted := startClusterOnDisks(t, set, places...)
		maps.Copy(current, mounted)
		return tc
	}), current
}

// unkillable blocks a backend of the primary on a frozen disk that the node does not otherwise need, then kills the
// postmaster.
func (d disks) unkillable(tc *harness.Cluster) {
	before := tc.AwaitRedundancy()
	ctx, cancel := tc.WithTimeout(harness.HangTimeout)
	defer cancel()
	_, err := tc.Exec(ctx, before.Primary, `[ $(stat -Lc %d /spare) != $(stat -Lc %d $PGDATA/pg_wal/.) ] && install -o postgres /dev/null /spare/file`)
	tc.Must(err)
	thaw, err := d.hang("/spare")(ctx, tc, before.Primary)
	tc.Must(err)
	_, err = tc.Exec(ctx, before.Primary, `psql -XAtqU postgres -c "select pg_backend_pid()" -c "copy (select 1) to '/spare/file'" >/tmp/session 2>&1 &
		until grep -qs "^State:.D" /proc/$(head -1 /tmp/session)/status; do sleep 0.01; done; kill -9 $(head -1 $PGDATA/postmaster.pid)`)
	tc.Must(err)
	waitReplaced(ctx, tc, before, time.Now())
	tc.WaitOutput(before.Primary, "pgquorum status", "wait for 1 processes to exit", 0)
	tc.Must(thaw(ctx))
	tc.WaitSettled("the session has ended")
}

// waitReplaced waits until another node accepts writes.
func waitReplaced(ctx context.Context, tc *harness.Cluster, before stack.Status, fault time.Time) {
	tc.T.Helper()
	after, err := tc.WaitEpoch(ctx, before.Epoch)
	tc.Must(err)
	tc.Must(tc.Ledger.WaitAck(ctx))
	if after.Primary == before.Primary {
		tc.T.Fatalf("%s is the primary again, in epoch %d", after.Primary, after.Epoch)
	}
	outage, _ := tc.Ledger.Snapshot().Since(fault.Add(-time.Second)).Outage()
	tc.T.Logf("another node serves after %s; outage %s", time.Since(fault).Round(time.Millisecond), outage.Round(time.Millisecond))
}

// checkSeparateWALDisk checks that every node has its WAL on a separate disk.
func checkSeparateWALDisk(tc *harness.Cluster) {
	tc.T.Helper()
	for _, n := range tc.Nodes() {
		_, err := tc.Exec(tc.Ctx, n, `[ $(stat -Lc %d $PGDATA/base) != $(stat -Lc %d $PGDATA/pg_wal/.) ]`)
		tc.Must(err)
	}
}

// disks maps "pg1:/mount/point" to a node's disk.
type disks map[string]*loop.Disk

// startClusterOnDisks starts a cluster whose nodes have a small loop device at each of these mount points.
func startClusterOnDisks(t *testing.T, set harness.Options, places ...string) (*harness.Cluster, disks) {
	t.Helper()
	if err := loop.Available(); err != nil {
		needs.Missing(t, "%v", err)
	}
	all, root := disks{}, t.TempDir()
	set.Mounts = map[string]string{}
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
			all[n+":"+p], set.Mounts[n+":"+p] = d, d.Dir
		}
	}
	return harness.StartCluster(t, set), all
}

func (d disks) hang(place string) func(context.Context, *harness.Cluster, string) (harness.HealFunc, error) {
	return func(ctx context.Context, tc *harness.Cluster, node string) (harness.HealFunc, error) {
		disk := d[node+":"+place]
		tc.T.Cleanup(func() { tc.Must(disk.Thaw()) }) // a hanging process would keep its container from being removed
		return func(context.Context) error { return disk.Thaw() }, disk.Freeze(ctx)
	}
}

// hangLogins freezes the data disk and ends the node's own sessions. A login has to write the catalog cache's file, so
// Postgres then answers no poll.
func (d disks) hangLogins(ctx context.Context, tc *harness.Cluster, node string) (harness.HealFunc, error) {
	if _, err := tc.Exec(ctx, node, `psql -XAtqU postgres -c "select pid from pg_stat_activity where usename = 'pgquorum_local'" >/tmp/own &&
		rm $PGDATA/global/pg_internal.init`); err != nil {
		return nil, err
	}
	thaw, err := d.hang("/var/lib/postgresql")(ctx, tc, node)
	if err != nil {
		return thaw, err
	}
	_, err = tc.Exec(ctx, node, `kill $(cat /tmp/own); ! timeout 1 psql -XU postgres -c "select 1"`)
	return thaw, err
}

// suspendPostmaster sends SIGSTOP to the postmaster. Its backends keep running.
func suspendPostmaster(ctx context.Context, tc *harness.Cluster, node string) (harness.HealFunc, error) {
	line := `p=$(head -1 $PGDATA/postmaster.pid); kill -STOP $p; until grep -q "^State:.T" /proc/$p/status; do sleep 0.01; done; psql -XAtqU postgres -c "select 1" & sleep 0.3; kill $!`
	answer, err := tc.Exec(ctx, node, line)
	if answer == "1" {
		err = errors.New("a new session was let in")
	}
	return nil, err // the election kills it
}

// A cause under 5.1.e must last for 10 s.
const minStuckFailover = 9 * time.Second

// checkStuckFailover hangs the primary, and checks that another node takes over, not too early, and that the reason is
// reported.
func checkStuckFailover(tc *harness.Cluster, says string, inject func(context.Context, *harness.Cluster, string) (harness.HealFunc, error)) {
	tc.T.Helper()
	ctx, cancel := tc.WithTimeout(harness.HangTimeout)
	defer cancel()
	before := tc.AwaitRedundancy()
	dsn, err := tc.DSN()
	tc.Must(err)
	reconnecting, err := ledger.Start(ctx, ledger.Options{DSN: dsn, Anew: true})
	tc.Must(err)
	tc.Must(reconnecting.WaitAck(ctx))
	at := time.Now()
	undo, err := inject(ctx, tc, before.Primary)
	tc.Must(err)
	tc.WaitOutput(tc.OtherNode(before.Primary), "pgquorum status", before.Primary+": TROUBLE: "+says, 0)
	after, err := tc.WaitEpoch(ctx, before.Epoch)
	tc.Must(err)
	tc.Must(errors.Join(reconnecting.WaitAck(ctx), tc.Ledger.WaitAck(ctx)))
	took := time.Since(at)
	harness.ReportTime(tc.T, "failover", took)
	if after.Primary == before.Primary || took < minStuckFailover {
		tc.T.Errorf("%s is the primary after %s, and before it was %s", after.Primary, took, before.Primary)
	}
	new, _ := reconnecting.Stop().Since(at.Add(-time.Second)).Outage()
	old, _ := tc.Ledger.Snapshot().Since(at.Add(-time.Second)).Outage()
	tc.T.Logf("another node serves after %s; outage of new clients %s, of old ones %s", took.Round(time.Millisecond), new.Round(time.Millisecond), old.Round(time.Millisecond))
	tc.WaitOutput(after.Primary, "pgquorum explain", says, 0)
	harness.WaitLog(tc.T, tc.ContainerOf(before.Primary), `postgres is stuck`, 1)
	if undo != nil {
		tc.Must(undo(ctx))
	}
	tc.WaitSettled("healed")
}
