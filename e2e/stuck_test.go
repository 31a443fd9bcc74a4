// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgquorum/pgquorum/e2e/ledger"
	"github.com/pgquorum/pgquorum/e2e/loop"
	"github.com/pgquorum/pgquorum/e2e/stack"
)

// TestStuck: a primary that runs and serves nobody is replaced, and the status, the log and the history say why (PROTOCOL 5.1.e).
func TestStuck(t *testing.T) {
	w, disks := onDisks(t, setup{project: "pgq-stuck", port: 26101}, "/var/lib/postgresql")
	w.steps([]step{
		{"the postmaster is stopped", func(w *world) { w.stuck("nobody new has been let in", shut) }},
		{"the disk hangs", func(w *world) { w.stuck("the disk has not answered", disks.hang("/var/lib/postgresql")) }},
	})
	w.finish()
}

// TestStuckDisks: it is enough that the write-ahead log hangs. A process that cannot be killed does not prevent a failover.
func TestStuckDisks(t *testing.T) {
	onlyVariants(t)
	w, disks := onDisks(t, setup{project: "pgq-stuck-disks", port: 26106, env: map[string]string{"POSTGRES_INITDB_WALDIR": "/wal/pg_wal"}}, "/var/lib/postgresql", "/wal")
	w.steps([]step{
		{"the write-ahead log hangs", func(w *world) { w.apart(); w.stuck("the disk has not answered", disks.hang("/wal")) }},
		{"a session cannot be killed", disks.unkillable},
	})
	w.finish()
}

// TestFullWALDisk: the disk that holds only the write-ahead log of the primary is full to the last byte, at once.
func TestFullWALDisk(t *testing.T) {
	onlyVariants(t)
	w, _ := onDisks(t, setup{project: "pgq-full-wal", port: 26116, env: map[string]string{"POSTGRES_INITDB_WALDIR": "/wal/pg_wal"}}, "/wal")
	w.apart()
	before := w.redundant(time.Minute)
	ctx, cancel := w.limit(time.Minute)
	defer cancel()
	free, err := w.exec(ctx, before.Primary, `fallocate -l $(df -B1 --output=avail /wal | tail -1) /wal/filler; cat /dev/zero >/wal/rest; df -B1 --output=avail /wal | tail -1`)
	if err != nil || free != "0" {
		t.Fatalf("%s bytes are left (%v)", free, err)
	}
	at := time.Now()
	if _, err = w.sql(ctx, before.Primary, "create table big as select generate_series(1, 3000000)"); err == nil {
		t.Fatal("more WAL was written than the disk had room for")
	}
	t.Log("a large write:", err)
	w.replaced(ctx, before, at)
	_, err = w.exec(ctx, before.Primary, "rm /wal/filler /wal/rest")
	w.must(err)
	w.settle("the disk has room again", 2*time.Minute)
	w.finish()
}

// unkillable lets a session of the primary write to a disk that hangs, and which the node does not need. Then the postmaster dies.
func (d disks) unkillable(w *world) {
	before := w.redundant(time.Minute)
	ctx, cancel := w.limit(2 * time.Minute)
	defer cancel()
	_, err := w.exec(ctx, before.Primary, `[ $(stat -Lc %d /wal) != $(stat -Lc %d $PGDATA/pg_wal/.) ] && install -o postgres /dev/null /wal/file`)
	w.must(err)
	thaw, err := d.hang("/wal")(ctx, w, before.Primary)
	w.must(err)
	_, err = w.exec(ctx, before.Primary, `psql -XAtqU postgres -c "select pg_backend_pid()" -c "copy (select 1) to '/wal/file'" >/tmp/session 2>&1 &
		until grep -qs "^State:.D" /proc/$(head -1 /tmp/session)/status; do sleep 0.01; done; kill -9 $(head -1 $PGDATA/postmaster.pid)`)
	w.must(err)
	w.replaced(ctx, before, time.Now())
	w.tells(before.Primary, "pgquorum status", "wait for the end of 1 processes", 0)
	w.must(thaw(ctx))
	w.settle("the session has ended", 2*time.Minute)
}

// replaced waits until another node takes writes.
func (w *world) replaced(ctx context.Context, before stack.Status, fault time.Time) {
	w.t.Helper()
	after, err := w.waitEpoch(ctx, before.Epoch)
	w.must(err)
	w.must(w.ledger.WaitAck(ctx))
	if after.Primary == before.Primary {
		w.t.Fatalf("%s is the primary again, in epoch %d", after.Primary, after.Epoch)
	}
	outage, _ := w.ledger.Snapshot().Since(fault.Add(-time.Second)).Outage()
	w.t.Logf("another node serves after %s; outage %s", time.Since(fault).Round(time.Millisecond), outage.Round(time.Millisecond))
}

// TestCrowded: a primary without a free connection stays.
func TestCrowded(t *testing.T) {
	onlyVariants(t)
	w := startWorld(t, setup{project: "pgq-crowded", port: 26111})
	crowdedOut(w)
	w.finish()
}

// TestNoLocks: a session that uses up all locks is told of on the primary. On the standbys it does not hold a failover up (PROTOCOL 12.12).
func TestNoLocks(t *testing.T) {
	onlyVariants(t)
	w := startWorld(t, setup{project: "pgq-no-locks", port: 26111})
	hoard := func(node string) *pgx.Conn {
		dsn, err := w.NodeDSN(node)
		w.must(err)
		c, err := pgx.Connect(w.ctx, dsn)
		w.must(err)
		t.Cleanup(func() { _ = c.Close(context.Background()) })
		if _, err = c.Exec(w.ctx, "select count(pg_advisory_lock(i)) from generate_series(1, 1000000) i"); !strings.Contains(fmt.Sprint(err), "out of shared memory") {
			t.Fatalf("the locks of %s are not used up: %v", node, err)
		}
		return c
	}
	p := w.primary()
	c := hoard(p)
	w.tells(p, "pgquorum status", "Postgres is out of shared memory", 0)
	w.must(c.Close(w.ctx))
	before := w.redundant(time.Minute)
	for _, n := range w.standbys(p) {
		hoard(n)
	}
	w.must(w.container(p).Kill(w.ctx))
	ctx, cancel := w.limit(20 * time.Second)
	defer cancel()
	now, err := w.waitEpoch(ctx, before.Epoch)
	w.must(err)
	w.takesWrites(now.Primary, true)
	w.must(w.Up(w.ctx, p))
	for _, n := range w.Nodes() { // a standby opens again by itself
		w.tells(n, "psql -U postgres -Atc 'select 41 + 1'", "42", 0)
	}
	w.settle("the old primary is back", time.Minute)
	w.finish()
}

// apart checks that the write-ahead log of the primary, which is the founder, is on a disk of its own. A clone has it beside the tables.
func (w *world) apart() {
	w.t.Helper()
	_, err := w.exec(w.ctx, w.primary(), `[ $(stat -Lc %d $PGDATA/base) != $(stat -Lc %d $PGDATA/pg_wal/.) ]`)
	w.must(err)
}

// disks are those of the nodes, by "pg1:/where/it/is".
type disks map[string]*loop.Disk

// onDisks is a world whose nodes have a small disk of their own at each of these places.
func onDisks(t *testing.T, set setup, places ...string) (*world, disks) {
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
	w := startWorld(t, set)
	t.Cleanup(func() { // before the containers are removed, which a hanging process would prevent
		for _, d := range all {
			if err := d.Thaw(); err != nil {
				t.Error(err)
			}
		}
	})
	return w, all
}

func (d disks) hang(place string) func(context.Context, *world, string) (heal, error) {
	return func(ctx context.Context, _ *world, node string) (heal, error) {
		disk := d[node+":"+place]
		return func(context.Context) error { return disk.Thaw() }, disk.Freeze(ctx)
	}
}

// shut stops the postmaster. Its sessions go on.
func shut(ctx context.Context, w *world, node string) (heal, error) {
	line := `p=$(head -1 $PGDATA/postmaster.pid); kill -STOP $p; until grep -q "^State:.T" /proc/$p/status; do sleep 0.01; done; psql -XAtqU postgres -c "select 1" & sleep 0.3; kill $!`
	answer, err := w.exec(ctx, node, line)
	if answer == "1" {
		err = errors.New("a new session was let in")
	}
	return nil, err // the election kills it
}

// Limits of the time until another node serves. A cause of 5.1.e has to last for 10 s.
const (
	stuckLeast = 9 * time.Second
	stuckMost  = 30 * time.Second
)

// stuck makes the primary useless, and checks that another node takes over in time, and what is said about it.
func (w *world) stuck(says string, inject func(context.Context, *world, string) (heal, error)) {
	w.t.Helper()
	ctx, cancel := w.limit(3 * time.Minute)
	defer cancel()
	before := w.redundant(time.Minute)
	dsn, err := w.DSN()
	w.must(err)
	anew, err := ledger.Start(ctx, ledger.Options{DSN: dsn, Anew: true})
	w.must(err)
	w.must(anew.WaitAck(ctx))
	at := time.Now()
	cure, err := inject(ctx, w, before.Primary)
	w.must(err)
	w.tells(w.other(before.Primary), "pgquorum status", before.Primary+": TROUBLE: "+says, 0)
	after, err := w.waitEpoch(ctx, before.Epoch)
	w.must(err)
	w.must(errors.Join(anew.WaitAck(ctx), w.ledger.WaitAck(ctx)))
	took := time.Since(at)
	if after.Primary == before.Primary || took < stuckLeast || took > stuckMost {
		w.t.Errorf("%s is the primary after %s, and before it was %s", after.Primary, took, before.Primary)
	}
	new, _ := anew.Stop().Since(at.Add(-time.Second)).Outage()
	old, _ := w.ledger.Snapshot().Since(at.Add(-time.Second)).Outage()
	w.t.Logf("another node serves after %s; outage of new clients %s, of old ones %s", took.Round(time.Millisecond), new.Round(time.Millisecond), old.Round(time.Millisecond))
	w.tells(after.Primary, "pgquorum explain", says, 0)
	waitLog(w.t, w.container(before.Primary), `postgres is stuck`, 1)
	if cure != nil {
		w.must(cure(ctx))
	}
	w.settle("healed", 2*time.Minute)
}

// crowd takes all connections that a role gets.
func (w *world) crowd(node, role string) (leave func()) {
	w.t.Helper()
	dsn, err := w.NodeDSN(node)
	w.must(err)
	cfg, err := pgx.ParseConfig(dsn)
	w.must(err)
	cfg.User, cfg.Password = role, role
	var all []*pgx.Conn
	for {
		c, err := pgx.ConnectConfig(w.ctx, cfg)
		if pg, ok := errors.AsType[*pgconn.PgError](err); ok && pg.Code == "53300" {
			break
		}
		w.must(err)
		all = append(all, c)
	}
	return func() {
		for _, c := range all {
			_ = c.PgConn().Conn().Close()
		}
	}
}

// crowdedOut: another primary would soon be as full. So this one stays, and says who has the connections.
func crowdedOut(w *world) {
	st := w.redundant(time.Minute)
	_, err := w.sql(w.ctx, st.Primary, "create role app login password 'app'")
	w.must(err)
	leave := w.crowd(st.Primary, "app")
	w.tells(st.Primary, "pgquorum status", "that max_connections leaves to ordinary users are taken", 0)
	w.tells(st.Primary, "pgquorum status", "are those of app from", 0)
	w.tells(st.Primary, "pgquorum health --ready", "", 0)
	leave()
	w.settle("they have left", time.Minute)
	if now := w.redundant(time.Minute); now.Epoch != st.Epoch {
		w.t.Fatalf("epoch %d became %d", st.Epoch, now.Epoch)
	}
}
