// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package storage

import (
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// TestTablespaces creates tablespaces in directories that only the primary has. Neither standbys nor commits may stop
// (PROTOCOL 8.7). The first one is kept, so that later clones and rewinds must handle it.
func TestTablespaces(t *testing.T) {
	needs.Declare(t, needs.Long)
	tc := harness.StartCluster(t, harness.Options{SharedMount: sharedMount})
	p := tc.PrimaryNode()
	tc.CreateTablespace(p, "kept", "/var/lib/postgresql/kept", 30*time.Second)
	tc.WaitSettled("in a directory that a volume keeps")
	for _, n := range tc.Standbys(p) {
		if _, err := tc.Exec(tc.Ctx, n, "test -d /var/lib/postgresql/kept"); err != nil {
			t.Errorf("the directory was not made: %v", err)
		}
	}

	// All nodes mount the same directory here.
	tc.CreateTablespace(p, "shared", sharedMount+"/ts", time.Minute)
	tc.WaitSettled("in one directory of all nodes")
	for _, n := range tc.Standbys(p) {
		tc.CheckLogged(n, p+" uses the same directory "+sharedMount+"/ts")
	}
	checkTableOnAllNodes(tc, "in_shared")

	// On one standby the next directory belongs to root. The other cannot create it, and no volume would keep it.
	_, err := tc.Exec(tc.Ctx, tc.Standbys(p)[0], "mkdir /srv/layer")
	tc.Must(err)
	tc.CreateTablespace(p, "layer", "/srv/layer", time.Minute)
	tc.WaitSettled("in the container's own file system")
	tc.CheckLogged(tc.Standbys(p)[0], "needs the directory /srv/layer: give it to the user that runs Postgres")
	tc.CheckLogged(tc.Standbys(p)[1], "needs the directory /srv/layer, which does not exist")
	tc.WaitOutput(p, "pgquorum status | grep "+p, ": TROUBLE: ", 0) // other nodes may share the line
	tc.WaitOutput(p, "pgquorum status", "in /srv/layer is on the container's own file system", 0)

	// A new container has the volume of the old one, and nothing of its file system.
	c := tc.ContainerOf(p)
	tc.Must(c.Kill(tc.Ctx))
	tc.Must(c.Remove(tc.Ctx))
	tc.Must(tc.Up(tc.Ctx, p))
	tc.WaitSettled("container of " + p + " recreated")
	checkTableOnAllNodes(tc, "in_layer")
	p = tc.PrimaryNode()
	for _, s := range []string{"drop table in_layer, in_shared", "drop tablespace layer", "drop tablespace shared"} {
		_, err := tc.SQL(tc.Ctx, p, s)
		tc.Must(err)
	}
	tc.RunFault(harness.KillPrimary)
	tc.StopAndVerify()
	harness.CompareDumps(tc)
}

// SharedMount is the mount point of a volume that all nodes share.
const sharedMount = "/mnt/shared"

// checkTableOnAllNodes: each node has all rows of a table in a tablespace.
func checkTableOnAllNodes(tc *harness.Cluster, table string) {
	tc.T.Helper()
	for _, n := range tc.Nodes() {
		if rows, err := tc.SQL(tc.Ctx, n, "select count(*) from "+table); err != nil || rows != "1000" {
			tc.T.Errorf("%s: %s rows %s, %v", n, rows, table, err)
		}
	}
}
