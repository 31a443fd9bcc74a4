// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// TestWritesRefused: a primary that is out of disk space refuses writes with an error, and resumes them by itself.
func TestWritesRefused(t *testing.T) {
	onlyVariants(t)
	tc := startCluster(t, clusterOptions{project: "pgq-refuse", port: 26010, disk: smallDisk})
	tc.runSteps([]step{
		{"the disk of the primary alone is full", primaryDiskFull},
		{"one transaction fills all disks", allDisksFull},
	})
	tc.stopAndVerify()
}

// TestNoRoomForACopy: a node that needs a clone but lacks the disk space for two copies deletes its old data on
// `pgquorum make-room`. That also works without the other standby (PROTOCOL 8.5.a). A standby whose disk replay has filled
// needs no operator while the other one streams (8.5.b).
func TestNoRoomForACopy(t *testing.T) {
	onlyVariants(t)
	tc := startCluster(t, clusterOptions{project: "pgq-no-room", port: 26010, disk: 1200})
	p := tc.primary()
	node, other := tc.standbys(p)[0], tc.standbys(p)[1]
	_, err := tc.sql(tc.ctx, p, "create table big as select repeat(md5(i::text), 30) as x from generate_series(1, 200000) as i")
	tc.must(err)
	tc.waitSettled("all have the table", time.Minute)
	tc.must(tc.container(other).Pause(tc.ctx))
	tc.fillDisk(node, 300)
	_, err = tc.exec(tc.ctx, node, `pkill -STOP -x postgres; mv "$PGDATA"/pg_wal/0* `+mountPoint+`; pkill -KILL -x postgres`) // this frees no disk space
	tc.must(err)
	tc.waitOutput(p, "pgquorum status", "make-room", 0)
	tc.waitOutput(p, "pgquorum make-room", "is not waiting for disk space", 1)
	tc.waitOutput(node, `cat "$PGDATA"/PG_VERSION`, "", 0)
	tc.waitOutput(node, "pgquorum make-room", "clones the primary again", 0)
	waitLog(t, tc.container(node), "deleting the old data to free space", 1)
	tc.waitWritable(p, true)
	tc.must(tc.container(other).Unpause(tc.ctx))
	tc.waitSettled("an operator has allowed it", 2*time.Minute)

	tc.fillDisk(node, 130) // now its replay fills the disk, and never gets to the DROP
	for _, sql := range []string{"create table more as table big", "drop table big, more"} {
		_, err = tc.sql(tc.ctx, p, sql)
		tc.must(err)
	}
	tc.waitOutput(p, "pgquorum status", "redundant no", 0)
	tc.waitSettled("it has copied the data as they are now", 3*time.Minute)
	waitLog(t, tc.container(node), "this standby cannot go on for lack of disk space", 1)
	tc.stopAndVerify()
}

const mountPoint = "/var/lib/postgresql"

// fillDisk fills a node's disk until mb MB are free, and verifies that.
func (tc *testCluster) fillDisk(node string, mb int) {
	tc.t.Helper()
	free, err := tc.exec(tc.ctx, node, fmt.Sprintf(`cd %s && free() { df -B1M --output=avail . | tail -1; } &&
		head -c $(($(free) - %d))M /dev/zero >filler.$RANDOM; free`, mountPoint, mb)) // errors are ignored: Postgres may take the last free space
	tc.must(err)
	if n := 0; strings.TrimSpace(free) != fmt.Sprint(mb) {
		if _, err := fmt.Sscan(free, &n); err != nil || n < mb-20 || n > mb+20 { // Postgres may write meanwhile
			tc.t.Fatalf("%s MB are left to %s, not %d", free, node, mb)
		}
	}
}

func (tc *testCluster) freeDisk(nodes ...string) {
	tc.t.Helper()
	for _, n := range nodes {
		_, err := tc.exec(tc.ctx, n, "rm -f "+mountPoint+"/filler.*")
		tc.must(err)
	}
}

// primaryDiskFull: another node has free space, so it takes over.
func primaryDiskFull(tc *testCluster) {
	p := tc.primary()
	st, err := tc.Status(tc.ctx, p)
	tc.must(err)
	tc.fillDisk(p, 60)
	ctx, cancel := tc.withTimeout(30 * time.Second)
	defer cancel()
	now, err := tc.waitEpoch(ctx, st.Epoch)
	tc.must(err)
	if now.Primary == p {
		tc.t.Errorf("%s is the primary again, in epoch %d", p, now.Epoch)
	}
	tc.waitWritable(now.Primary, true)
	tc.freeDisk(p)
	tc.waitSettled("the disk has free space again", time.Minute)
}

// allDisksFull: the transaction that keeps writing is terminated before Postgres panics, and other writers get an
// error.
func allDisksFull(tc *testCluster) {
	p := tc.primary()
	for _, n := range tc.Nodes() {
		tc.fillDisk(n, 150)
	}
	time.Sleep(cluster.SpaceWindow) // the nodes must project from the transaction's growth, not from the filler's
	began, err := tc.sql(tc.ctx, p, "select pg_postmaster_start_time()")
	tc.must(err)
	_, err = tc.sql(tc.ctx, p, "create table big as select repeat(md5(i::text), 30) as x from (select generate_series(1, 100000000) as i) as n")
	if err == nil || !strings.Contains(err.Error(), "terminating connection") {
		tc.t.Errorf("a transaction that would fill the disk: %v", err)
	}
	tc.fillDisk(p, 30)
	tc.waitWritable(p, false)
	tc.waitOutput(p, "pgquorum status", "Writes resume automatically", 0)
	tc.waitOutput(p, "pgquorum health --ready", "new writes are refused", 1)
	ctx, cancel := tc.withTimeout(time.Minute) // it waits forever if the standbys had no disk space to replay
	defer cancel()
	_, err = tc.sql(ctx, p, "begin read write; create table mine (); drop table mine; commit")
	tc.must(err)
	if now, err := tc.sql(tc.ctx, p, "select pg_postmaster_start_time()"); err != nil || now != began {
		tc.t.Errorf("postgres runs since %s, and not since %s (%v)", now, began, err)
	}
	tc.freeDisk(append([]string{p}, tc.standbys(p)...)...) // the primary first, or it would switch over
	tc.waitWritable(p, true)
	tc.waitSettled("all disks have free space again", time.Minute)
}

// TestFullWALDisk: the primary's separate WAL disk fills up completely, all at once.
func TestFullWALDisk(t *testing.T) {
	onlyVariants(t)
	tc, _ := startClusterOnDisks(t, clusterOptions{project: "pgq-full-wal", port: 26116, env: map[string]string{"POSTGRES_INITDB_WALDIR": "/wal/pg_wal"}}, "/wal")
	tc.checkSeparateWALDisk()
	before := tc.waitRedundant(time.Minute)
	ctx, cancel := tc.withTimeout(time.Minute)
	defer cancel()
	free, err := tc.exec(ctx, before.Primary, `fallocate -l $(df -B1 --output=avail /wal | tail -1) /wal/filler; cat /dev/zero >/wal/rest; df -B1 --output=avail /wal | tail -1`)
	if err != nil || free != "0" {
		t.Fatalf("%s bytes are left (%v)", free, err)
	}
	at := time.Now()
	if _, err = tc.sql(ctx, before.Primary, "create table big as select generate_series(1, 3000000)"); err == nil {
		t.Fatal("more WAL was written than the disk had free space")
	}
	t.Log("a large write:", err)
	tc.waitReplaced(ctx, before, at)
	_, err = tc.exec(ctx, before.Primary, "rm /wal/filler /wal/rest")
	tc.must(err)
	tc.waitSettled("the disk has free space again", 2*time.Minute)
	tc.stopAndVerify()
}

// smallDisk is the size of each volume in MB. An absent member's slot may retain 120 MB of it.
const smallDisk = 600
