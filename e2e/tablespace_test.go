// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"fmt"
	"time"
)

// checkTablespaces creates tablespaces in directories that only the primary has. Neither standbys nor commits may stop
// (PROTOCOL 8.7). The first one is kept, so that later clones and rewinds must handle it.
func checkTablespaces(tc *testCluster) {
	p := tc.primary()
	tc.createTablespace(p, "kept", "/var/lib/postgresql/kept", 30*time.Second)
	tc.waitSettled("in a directory that a volume keeps", 30*time.Second)
	for _, n := range tc.standbys(p) {
		if _, err := tc.exec(tc.ctx, n, "test -d /var/lib/postgresql/kept"); err != nil {
			tc.t.Errorf("the directory was not made: %v", err)
		}
	}

	// All nodes mount the same directory here.
	tc.createTablespace(p, "shared", sharedMount+"/ts", time.Minute)
	tc.waitSettled("in one directory of all nodes", time.Minute)
	for _, n := range tc.standbys(p) {
		tc.checkLogged(n, p+" uses the same directory "+sharedMount+"/ts")
	}
	tc.checkTableOnAllNodes("in_shared")

	// On one standby the next directory belongs to root. The other cannot create it, and no volume would keep it.
	_, err := tc.exec(tc.ctx, tc.standbys(p)[0], "mkdir /srv/layer")
	tc.must(err)
	tc.createTablespace(p, "layer", "/srv/layer", time.Minute)
	tc.waitSettled("in the container's own file system", time.Minute)
	tc.checkLogged(tc.standbys(p)[0], "needs the directory /srv/layer: give it to the user that runs Postgres")
	tc.checkLogged(tc.standbys(p)[1], "needs the directory /srv/layer, which does not exist")
	tc.waitOutput(p, "pgquorum status", p+": TROUBLE: ", 0)
	tc.waitOutput(p, "pgquorum status", "in /srv/layer is on the container's own file system", 0)

	// A new container has the volume of the old one, and nothing of its file system.
	c := tc.container(p)
	tc.must(c.Kill(tc.ctx))
	tc.must(c.Remove(tc.ctx))
	tc.must(tc.Up(tc.ctx, p))
	tc.waitSettled("container of "+p+" recreated", time.Minute)
	tc.checkTableOnAllNodes("in_layer")
	p = tc.primary()
	for _, s := range []string{"drop table in_layer, in_shared", "drop tablespace layer", "drop tablespace shared"} {
		_, err := tc.sql(tc.ctx, p, s)
		tc.must(err)
	}
}

// sharedMount is the mount point of a volume that all nodes share.
const sharedMount = "/mnt/shared"

// checkTableOnAllNodes: each node has all rows of a table in a tablespace.
func (tc *testCluster) checkTableOnAllNodes(table string) {
	tc.t.Helper()
	for _, n := range tc.Nodes() {
		if rows, err := tc.sql(tc.ctx, n, "select count(*) from "+table); err != nil || rows != "1000" {
			tc.t.Errorf("%s: %s rows %s, %v", n, rows, table, err)
		}
	}
}

// createTablespace creates one on the primary, with a table in it. Both statements wait for a standby.
func (tc *testCluster) createTablespace(primary, name, path string, limit time.Duration) {
	tc.t.Helper()
	_, err := tc.exec(tc.ctx, primary, "install -d -o postgres "+path)
	tc.must(err)
	ctx, cancel := tc.withTimeout(limit)
	defer cancel()
	began := time.Now()
	_, err = tc.sql(ctx, primary, fmt.Sprintf("create tablespace %s location '%s'", name, path))
	tc.must(err)
	_, err = tc.sql(ctx, primary, fmt.Sprintf("create table in_%s tablespace %s as select generate_series(1, 1000) i", name, name))
	tc.must(err)
	tc.t.Logf("tablespace %s: commits waited for %s", name, time.Since(began).Round(time.Millisecond))
}
