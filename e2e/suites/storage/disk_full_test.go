// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package storage

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestWritesRefused: a primary that is out of disk space refuses writes with an error, and resumes them by itself.
func TestWritesRefused(t *testing.T) {
	needs.Declare(t, needs.Long)
	shared := harness.Share(t, harness.Options{Disk: harness.SmallDisk})
	shared.Run("the disk of the primary alone is full", primaryDiskFull)
	shared.Run("one transaction fills all disks", allDisksFull)
	shared.Finish()
}

// TestNoRoomForACopy: a node that needs a clone but lacks the disk space for two copies deletes its old data on
// `pgquorum make-room`. That also works without the other standby (PROTOCOL 8.5.a). A standby whose disk replay has filled
// needs no operator while the other one streams (8.5.b).
func TestNoRoomForACopy(t *testing.T) {
	needs.Declare(t, needs.Long)
	tc := harness.StartCluster(t, harness.Options{Disk: 1200})
	p := tc.PrimaryNode()
	node, other := tc.Standbys(p)[0], tc.Standbys(p)[1]
	_, err := tc.SQL(tc.Ctx, p, "create table big as select repeat(md5(i::text), 30) as x from generate_series(1, 200000) as i")
	tc.Must(err)
	tc.WaitSettled("all have the table")
	tc.WaitReplayed(p, tc.MustSQL(p, "select pg_current_wal_lsn()")) // or replay would take the space that is left
	tc.Must(tc.ContainerOf(other).Pause(tc.Ctx))
	fillDisk(tc, node, 300)
	_, err = tc.Exec(tc.Ctx, node, `pkill -STOP -x postgres; mv "$PGDATA"/pg_wal/0* `+mountPoint+`; pkill -KILL -x postgres`) // this frees no disk space
	tc.Must(err)
	tc.WaitOutput(p, "pgquorum status", "make-room", 0)
	tc.WaitOutput(p, "pgquorum make-room", "is not waiting for disk space", 1)
	tc.WaitOutput(node, `cat "$PGDATA"/PG_VERSION`, "", 0)
	tc.WaitOutput(node, "pgquorum make-room", "clones the primary again", 0)
	harness.WaitLog(t, tc.ContainerOf(node), "deleting the old data to free space", 1)
	tc.WaitWritable(p, true)
	tc.Must(tc.ContainerOf(other).Unpause(tc.Ctx))
	tc.WaitSettled("an operator has allowed it")

	fillDisk(tc, node, 130) // now its replay fills the disk, and never gets to the DROP
	for _, sql := range []string{"create table more as table big", "drop table big, more"} {
		_, err = tc.SQL(tc.Ctx, p, sql)
		tc.Must(err)
	}
	tc.WaitOutput(p, "pgquorum status", "redundant no", 0)
	tc.WaitSettled("it has copied the data as they are now")
	harness.WaitLog(t, tc.ContainerOf(node), "this standby cannot go on for lack of disk space", 1)
	tc.StopAndVerify()
}

const mountPoint = "/var/lib/postgresql"

// fillDisk fills a node's disk until mb MB are free, and verifies that. The second pass takes what Postgres has freed during
// the first, which may write gigabytes.
func fillDisk(tc *harness.Cluster, node string, mb int) {
	tc.T.Helper()
	// A node saves its Postgres binaries in the background, so on a busy machine it would take the space afterwards.
	// The command fails if they do not fit, and then the node does not save them either.
	_, err := tc.Exec(tc.Ctx, node, `pgquorum kit; while pgrep -f 'pgquorum kit$'; do sleep 0.1; done`)
	tc.Must(err)
	free, err := tc.Exec(tc.Ctx, node, fmt.Sprintf(`cd %s && free() { df -B1M --output=avail . | tail -1; } &&
		for pass in 1 2; do n=$(($(free) - %d)); head -c $((n > 0 ? n : 0))M /dev/zero >>filler.$RANDOM; done; free`, mountPoint, mb)) // errors are ignored: Postgres may take the last free space
	tc.Must(err)
	if n := 0; strings.TrimSpace(free) != fmt.Sprint(mb) {
		if _, err := fmt.Sscan(free, &n); err != nil || n < mb-20 || n > mb+20 { // Postgres may write meanwhile
			tc.T.Fatalf("%s MB are left to %s, not %d", free, node, mb)
		}
	}
}

func freeDisk(tc *harness.Cluster, nodes ...string) {
	tc.T.Helper()
	for _, n := range nodes {
		_, err := tc.Exec(tc.Ctx, n, "rm -f "+mountPoint+"/filler.*")
		tc.Must(err)
	}
}

// primaryDiskFull: another node has free space, so it takes over.
func primaryDiskFull(tc *harness.Cluster) {
	p := tc.PrimaryNode()
	st, err := tc.Status(tc.Ctx, p)
	tc.Must(err)
	fillDisk(tc, p, 60)
	ctx, cancel := tc.WithTimeout(harness.HangTimeout)
	defer cancel()
	now, err := tc.WaitEpoch(ctx, st.Epoch)
	tc.Must(err)
	if now.Primary == p {
		tc.T.Errorf("%s is the primary again, in epoch %d", p, now.Epoch)
	}
	tc.WaitWritable(now.Primary, true)
	freeDisk(tc, p)
	tc.WaitSettled("the disk has free space again")
}

// allDisksFull: the transaction that keeps writing is terminated before Postgres panics, and other writers get an
// error.
func allDisksFull(tc *harness.Cluster) {
	p := tc.PrimaryNode()
	for _, n := range tc.Nodes() {
		fillDisk(tc, n, 150)
	}
	time.Sleep(cluster.SpaceWindow) // the nodes must project from the transaction's growth, not from the filler's
	began, err := tc.SQL(tc.Ctx, p, "select pg_postmaster_start_time()")
	tc.Must(err)
	_, err = tc.SQL(tc.Ctx, p, "create table big as select repeat(md5(i::text), 30) as x from (select generate_series(1, 100000000) as i) as n")
	if err == nil || !strings.Contains(err.Error(), "terminating connection") {
		tc.T.Errorf("a transaction that would fill the disk: %v", err)
	}
	// The rollback frees disk space, and a standby with enough of it would take over.
	rolledBack := tc.MustSQL(p, "select pg_current_wal_lsn()")
	tc.WaitReplayed(p, rolledBack)
	for _, n := range tc.Standbys(p) {
		fillDisk(tc, n, 40)
	}
	fillDisk(tc, p, 30)
	tc.WaitWritable(p, false)
	tc.WaitOutput(p, "pgquorum status", "Writes resume automatically", 0)
	tc.WaitOutput(p, "pgquorum health --ready", "new writes are refused", 1)
	ctx, cancel := tc.WithTimeout(harness.HangTimeout) // it waits forever if the standbys had no disk space to replay
	defer cancel()
	_, err = tc.SQL(ctx, p, "begin read write; create table mine (); drop table mine; commit")
	tc.Must(err)
	if now, err := tc.SQL(tc.Ctx, p, "select pg_postmaster_start_time()"); err != nil || now != began {
		tc.T.Errorf("postgres runs since %s, and not since %s (%v)", now, began, err)
	}
	freeDisk(tc, append([]string{p}, tc.Standbys(p)...)...) // the primary first, or it would switch over
	tc.WaitWritable(p, true)
	tc.WaitSettled("all disks have free space again")
}

// TestFullWALDisk: the primary's separate WAL disk fills up completely, all at once.
func TestFullWALDisk(t *testing.T) {
	needs.Declare(t, needs.Long, needs.Root)
	tc, _ := startClusterOnDisks(t, harness.Options{Env: map[string]string{"POSTGRES_INITDB_WALDIR": "/wal/pg_wal"}}, "/wal")
	checkSeparateWALDisk(tc)
	before := tc.AwaitRedundancy()
	ctx, cancel := tc.WithTimeout(harness.HangTimeout)
	defer cancel()
	free, err := tc.Exec(ctx, before.Primary, `fallocate -l $(df -B1 --output=avail /wal | tail -1) /wal/filler; cat /dev/zero >/wal/rest; df -B1 --output=avail /wal | tail -1`)
	if err != nil || free != "0" {
		t.Fatalf("%s bytes are left (%v)", free, err)
	}
	at := time.Now()
	if _, err = tc.SQL(ctx, before.Primary, "create table big as select generate_series(1, 3000000)"); err == nil {
		t.Fatal("more WAL was written than the disk had free space")
	}
	t.Log("a large write:", err)
	waitReplaced(ctx, tc, before, at)
	_, err = tc.Exec(ctx, before.Primary, "rm /wal/filler /wal/rest")
	tc.Must(err)
	tc.WaitSettled("the disk has free space again")
	tc.StopAndVerify()
}
