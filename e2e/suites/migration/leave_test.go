// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package migration

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/tools/needs"
)

// replacement is a single server's volume, and the nodes that take its place.
type replacement struct {
	t             *testing.T
	mount, pgdata string
	peers         string
	flags         []string // of all containers
	volumes       map[string]string
}

func newReplacement(t *testing.T, mount, pgdata, peers string, flags ...string) *replacement {
	r := &replacement{t: t, mount: mount, pgdata: pgdata, peers: peers, volumes: map[string]string{}}
	r.flags = append(flags, "--network", harness.NewNetwork(t), "-e", "POSTGRES_HOST_AUTH_METHOD=trust", "-e", "POSTGRES_INITDB_ARGS=--no-data-checksums")
	for name := range strings.SplitSeq(peers, ",") {
		r.volumes[name] = harness.NewVolume(t)
	}
	return r
}

func (r *replacement) original(flags ...string) docker.Container {
	flags = slices.Concat(r.flags, flags, []string{"-v", r.volumes["db1"] + ":" + r.mount, "-e", "PGDATA=" + r.pgdata})
	return harness.StartContainer(r.t, docker.Options{Image: harness.OfficialImage(r.t, "18"), Flags: flags})
}

func (r *replacement) node(name string, flags ...string) docker.Container {
	flags = slices.Concat(r.flags, flags, []string{"--network-alias", name, "-v", r.volumes[name] + ":" + r.mount, "-e", "PGDATA=" + r.mount + "/pgquorum-cluster/data"})
	if name == "db1" {
		flags = append(flags, "-e", "PGQUORUM_ADOPT_FROM="+r.pgdata)
	}
	return harness.StartContainer(r.t, docker.Options{Flags: harness.MemberFlags(name, r.peers, flags...)})
}

func (r *replacement) docker(args ...string) {
	r.t.Helper()
	if _, err := docker.Command(harness.Deadline(r.t, harness.HangTimeout), args...); err != nil {
		r.t.Fatal(err)
	}
}

func prints(ctx context.Context, c docker.Container, script, want string) error {
	res, err := c.Exec(ctx, "sh", "-c", script)
	if out := strings.Join(strings.Fields(res.Stdout+res.Stderr), " "); err == nil && !strings.Contains(out, want) {
		err = fmt.Errorf("%s prints %q, want %q", script, out, want)
	}
	return err
}

func (r *replacement) expect(c docker.Container, script, want string) {
	r.t.Helper()
	if err := prints(harness.Deadline(r.t, harness.HangTimeout), c, script, want); err != nil {
		r.t.Fatal(err)
	}
}

func (r *replacement) await(c docker.Container, script, want string) {
	r.t.Helper()
	if err := docker.Wait(harness.Deadline(r.t, harness.HangTimeout), want, func(ctx context.Context) error { return prints(ctx, c, script, want) }); err != nil {
		r.t.Fatal(err)
	}
}

// psql uses TCP, on which the temporary server of a first start does not listen.
func psql(sql string) string { return `psql -XAt -h "$(hostname)" -U postgres -c "` + sql + `"` }

func (r *replacement) write(c docker.Container, row string) {
	r.t.Helper()
	r.await(c, psql("SELECT 'writable ' || NOT pg_is_in_recovery()"), "writable true")
	r.expect(c, psql("CREATE TABLE IF NOT EXISTS t (x text); INSERT INTO t VALUES ('"+row+"')"), "INSERT 0 1")
}

func (r *replacement) awaitRows(c docker.Container, rows string) {
	r.t.Helper()
	r.await(c, psql("SELECT array_agg(x ORDER BY x) FROM t"), "{"+rows+"}")
}

func (r *replacement) expectGuard() {
	r.t.Helper()
	c := r.original()
	r.docker("wait", c.ID)
	harness.WaitLog(r.t, c, "run pgquorum leave", 1)
}

const (
	leaves    = "pgquorum leave && echo left"
	hasLeft   = "dangling=true left"
	volumeTop = "/var/lib/postgresql"
)

// TestLeave swaps a cluster in and out again, in each layout of the official images.
func TestLeave(t *testing.T) {
	needs.Declare(t, needs.Long)
	t.Run("three nodes", func(t *testing.T) {
		r := newReplacement(t, volumeTop+"/data", volumeTop+"/data", "db1,db2,db3")
		old := r.original()
		r.write(old, "a")
		r.expect(old, psql("CREATE UNLOGGED TABLE u (); SET password_encryption = md5; CREATE USER app PASSWORD 'x'"), "CREATE ROLE")
		db1, db2, db3 := r.node("db1"), r.node("db2"), r.node("db3")
		r.await(db2, "pgquorum status", "not shut down")
		r.docker("stop", "-t", "60", old.ID)
		for _, found := range []string{"without a password (trust for all)", "MD5 password (app)", "UNLOGGED", "checksums are off"} {
			r.await(db1, "pgquorum status", found)
			harness.WaitLog(t, db1, found, 1)
		}
		r.expectGuard()
		r.await(db1, "pgquorum status", "redundant yes")
		retrySwitchover(t, db2, "db2")
		r.expect(db2, leaves, "db1 has the original volume")
		r.docker("kill", db3.ID) // it misses the departure
		r.write(db2, "b")
		r.expect(db1, leaves, hasLeft)

		r.docker("restart", db1.ID, db2.ID) // orphans with a restart policy
		r.await(db1, "pgquorum status", "has ended this cluster")
		r.expect(db1, leaves, hasLeft)
		old = r.original()
		r.write(old, "c")
		r.awaitRows(old, "a,b,c")
		r.await(db2, "pgquorum status", "has ended this cluster")
		// As if its container had been removed before its last step.
		r.expect(db2, "f=$(find "+r.mount+" -name departure.json); sed -i s/done/ended/ $f; cat $f", `"step":"ended"`)
		r.docker("stop", "-t", "60", old.ID, db1.ID, db2.ID)

		db3, db2, db1 = r.node("db3"), r.node("db2"), r.node("db1", "-e", "PGQUORUM_ADOPT_CHECKSUMS=yes")
		for _, c := range []docker.Container{db1, db2, db3} {
			r.awaitRows(c, "a,b,c")
		}
		r.expect(db3, psql("SELECT ARRAY[current_setting('data_checksums')]"), "{on}")

		r.docker("kill", db2.ID, db3.ID)
		r.docker("restart", db1.ID)
		r.expect(db1, "pgquorum leave --may-lose-commits", "has left by itself")
		r.awaitRows(r.original(), "a,b,c")
	})
	t.Run("no data and interrupted", func(t *testing.T) {
		r := newReplacement(t, volumeTop, volumeTop+"/18/docker", "db1", "--user", "1234:1234")
		db1 := r.node("db1")
		r.write(db1, "a")
		r.expectGuard()
		// The stopped checkpointer holds the departure before its first step.
		r.expect(db1, stopCheckpointer, "stopped")
		r.expect(db1, "pgquorum leave --timeout 3s", "still at work")
		r.docker("kill", db1.ID)
		r.expectGuard()
		r.expect(r.node("db1"), leaves, hasLeft)
		r.awaitRows(r.original(), "a")
	})
	t.Run("another user and a witness", func(t *testing.T) {
		r := newReplacement(t, volumeTop, volumeTop+"/pgdata", "db1,db2,db3")
		old := r.original("--user", "70")
		r.write(old, "a")
		db1 := r.node("db1")
		harness.WaitLog(t, db1, "waiting for the old server to stop", 1)
		r.write(old, "b")
		r.docker("stop", "-t", "60", old.ID)
		db2, witness := r.node("db2"), r.node("db3", "-e", "PGQUORUM_ROLE=witness")
		r.write(db1, "c")
		r.awaitRows(db2, "a,b,c")
		r.expect(db1, leaves, hasLeft)
		r.await(witness, "pgquorum status", "has ended this cluster")
		r.awaitRows(r.original("--user", "70"), "a,b,c")
	})
}

var stopCheckpointer = "kill -STOP $(" + psql("SELECT pid FROM pg_stat_activity WHERE backend_type = 'checkpointer'") + ") && echo stopped"

// TestAdoptAfterSlowStop: of two servers that hang in their shutdown, only the killed one's data is recovered.
func TestAdoptAfterSlowStop(t *testing.T) {
	needs.Declare(t, needs.Long)
	hang := func() (r *replacement, old, node docker.Container) {
		r = newReplacement(t, volumeTop, volumeTop+"/18/docker", "db1")
		old = r.original()
		r.write(old, "a")
		r.expect(old, stopCheckpointer, "stopped")
		r.docker("kill", "-s", "INT", old.ID)
		node = r.node("db1")
		r.await(node, "pgquorum status", "is stopping")
		return r, old, node
	}
	_, alive, waiting := hang()
	r, killed, recovering := hang()
	r.docker("kill", killed.ID)
	harness.WaitLog(t, recovering, "was killed while it stopped", 1)
	r.awaitRows(recovering, "a")
	r.expect(waiting, "pgquorum status", "is stopping")
	r.expect(alive, "cat $PGDATA/postmaster.pid", "stopping")
}
