// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/e2e/docker"
)

// TestWritesRefused: a primary that cannot take writes any more refuses them with an error, and takes them again by itself.
func TestWritesRefused(t *testing.T) {
	onlyVariants(t)
	w := startWorld(t, setup{project: "pgq-refuse", port: 26010, disk: smallDisk})
	w.steps([]step{
		{"the disk of the primary alone is full", oneFull},
		{"one transaction fills all disks", allFull},
	})
	w.finish()
}

// TestNoRoomForACopy: a node that must copy all data, on a disk without room for them twice, deletes its old ones when an operator says
// so. That works without the other standby too, and on a disk that replay has filled (PROTOCOL 8.5.a).
func TestNoRoomForACopy(t *testing.T) {
	onlyVariants(t)
	w := startWorld(t, setup{project: "pgq-no-room", port: 26010, disk: 1200})
	p := w.primary()
	node, other := w.standbys(p)[0], w.standbys(p)[1]
	_, err := w.sql(w.ctx, p, "create table big as select repeat(md5(i::text), 30) as x from generate_series(1, 200000) as i")
	w.must(err)
	w.settle("all have the table", time.Minute)
	w.must(w.container(other).Pause(w.ctx))
	w.leave(node, 300)
	_, err = w.exec(w.ctx, node, `pkill -STOP -x postgres; mv "$PGDATA"/pg_wal/0* `+mountPoint+`; pkill -KILL -x postgres`) // that frees no room
	w.must(err)
	w.tells(p, "pgquorum status", "make-room", 0)
	w.tells(p, "pgquorum make-room", "does not wait for this", 1)
	w.tells(node, `cat "$PGDATA"/PG_VERSION`, "", 0)
	w.tells(node, "pgquorum make-room", "copies the data anew", 0)
	waitLog(t, w.container(node), "old data are deleted to make room", 1)
	w.takesWrites(p, true)
	w.must(w.container(other).Unpause(w.ctx))
	w.settle("an operator has allowed it", 2*time.Minute)

	w.leave(node, 130) // now its replay fills the disk, and never gets to the DROP
	for _, sql := range []string{"create table more as table big", "drop table big, more"} {
		_, err = w.sql(w.ctx, p, sql)
		w.must(err)
	}
	w.tells(p, "pgquorum status", "pgquorum make-room", 0)
	w.tells(node, "pgquorum make-room", "copies the data anew", 0)
	w.settle("it has copied the data as they are now", time.Minute)
	w.finish()
}

const mountPoint = "/var/lib/postgresql"

// leave fills the disk of a node, except for so many MB, and makes sure that they are what is left.
func (w *world) leave(node string, mb int) {
	w.t.Helper()
	free, err := w.exec(w.ctx, node, fmt.Sprintf(`cd %s && free() { df -B1M --output=avail . | tail -1; } &&
		head -c $(($(free) - %d))M /dev/zero >filler.$RANDOM; free`, mountPoint, mb)) // an error is no matter: Postgres may take the last room
	w.must(err)
	if n := 0; strings.TrimSpace(free) != fmt.Sprint(mb) {
		if _, err := fmt.Sscan(free, &n); err != nil || n < mb-20 || n > mb+20 { // Postgres may write meanwhile
			w.t.Fatalf("%s MB are left to %s, not %d", free, node, mb)
		}
	}
}

func (w *world) unfill(nodes ...string) {
	w.t.Helper()
	for _, n := range nodes {
		_, err := w.exec(w.ctx, n, "rm -f "+mountPoint+"/filler.*")
		w.must(err)
	}
}

// takesWrites waits until a client may write on a node, or until it gets the error 25006.
func (w *world) takesWrites(node string, want bool) {
	w.t.Helper()
	dsn, err := w.NodeDSN(node)
	w.must(err)
	ctx, cancel := w.limit(30 * time.Second)
	defer cancel()
	w.must(docker.Wait(ctx, fmt.Sprintf("%s to take writes: %t", node, want), func(ctx context.Context) error {
		c, err := pgx.Connect(ctx, dsn)
		if err != nil {
			return err
		}
		defer c.Close(ctx)
		if err := c.QueryRow(ctx, "select from hook").Scan(); err != nil {
			return fmt.Errorf("read: %w", err)
		}
		_, err = c.Exec(ctx, "insert into orders select coalesce(max(id), 0) + 1 from orders")
		var pg *pgconn.PgError
		refused := errors.As(err, &pg) && pg.Code == "25006"
		if want && err == nil || !want && refused {
			return nil
		}
		return errors.Join(fmt.Errorf("it was refused: %t", refused), err)
	}))
}

// oneFull: another node has room, so it takes over.
func oneFull(w *world) {
	p := w.primary()
	st, err := w.Status(w.ctx, p)
	w.must(err)
	w.leave(p, 60)
	ctx, cancel := w.limit(30 * time.Second)
	defer cancel()
	now, err := w.waitEpoch(ctx, st.Epoch)
	w.must(err)
	if now.Primary == p {
		w.t.Errorf("%s is the primary again, in epoch %d", p, now.Epoch)
	}
	w.takesWrites(now.Primary, true)
	w.unfill(p)
	w.settle("the disk has room again", time.Minute)
}

// allFull: the transaction that goes on writing is ended before Postgres is, and everybody else gets an error.
func allFull(w *world) {
	p := w.primary()
	for _, n := range w.Nodes() {
		w.leave(n, 150)
	}
	time.Sleep(cluster.SpaceWindow) // the nodes shall go by what the transaction takes, not by what was taken just now
	began, err := w.sql(w.ctx, p, "select pg_postmaster_start_time()")
	w.must(err)
	_, err = w.sql(w.ctx, p, "create table big as select repeat(md5(i::text), 30) as x from (select generate_series(1, 100000000) as i) as n")
	if err == nil || !strings.Contains(err.Error(), "terminating connection") {
		w.t.Errorf("a transaction that would fill the disk: %v", err)
	}
	w.leave(p, 30)
	w.takesWrites(p, false)
	w.tells(p, "pgquorum status", "New writes come back by themselves", 0)
	w.tells(p, "pgquorum health --ready", "new writes are refused", 1)
	ctx, cancel := w.limit(time.Minute) // it waits for ever if the standbys had no room to replay
	defer cancel()
	_, err = w.sql(ctx, p, "begin read write; create table mine (); drop table mine; commit")
	w.must(err)
	if now, err := w.sql(w.ctx, p, "select pg_postmaster_start_time()"); err != nil || now != began {
		w.t.Errorf("postgres runs since %s, and not since %s (%v)", now, began, err)
	}
	w.unfill(append([]string{p}, w.standbys(p)...)...) // the primary first, or it would hand over
	w.takesWrites(p, true)
	w.settle("all disks have room again", time.Minute)
}
