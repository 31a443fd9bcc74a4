// SPDX-License-Identifier: Apache-2.0

//go:build contract

package pgctl

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/internal/durable"
	"github.com/pgquorum/pgquorum/pgctl/pgtest"
)

const mb = 1 << 20

// smallDisk makes the nodes of a test cluster use a file system of a few hundred MB: the container's /dev/shm.
func smallDisk(t *testing.T) *testCluster {
	const shm = "/dev/shm"
	stale, _ := filepath.Glob(shm + "/PostgreSQL.*") // the shared memory of servers that other tests have killed
	for _, path := range stale {
		_ = os.Remove(path)
	}
	var vol syscall.Statfs_t
	var err error
	fits := func() bool { // the kernel may still be freeing what the last test had there
		err = syscall.Statfs(shm, &vol)
		return err == nil && vol.Type == 0x01021994 && vol.Blocks*uint64(vol.Bsize) <= 1024*mb && vol.Bavail*uint64(vol.Bsize) >= 230*mb
	}
	if !pgtest.Poll(10*time.Second, fits) {
		left, _ := os.ReadDir(shm)
		t.Fatalf("%s is not an empty tmpfs of 250 MB to 1 GB (%v, %v): run the container with --shm-size 256m", shm, err, left)
	}
	w := newTestCluster(t)
	dir, err := os.MkdirTemp(shm, "pgq")
	w.must(err)
	w.dir = dir
	t.Cleanup(func() {
		w.must(w.children.KillAll())
		w.must(w.children.Gone(context.Background()))
		_ = os.RemoveAll(dir)
	})
	return w
}

func (w *testCluster) space(n *node) cluster.Space {
	w.t.Helper()
	s, err := n.Space()
	w.must(err)
	if !s.Known || s.Segment != 16*mb {
		w.t.Fatalf("%+v", s)
	}
	return s
}

// standbyOnFullDisk is a standby that is fenced on a disk with a ballast and 4 MB beside it.
func standbyOnFullDisk(w *testCluster) (*node, cluster.Position) {
	if s, err := w.node("none", 0xb).Space(); err != nil || s.Known {
		w.t.Fatalf("without a data directory: %+v, %v", s, err)
	}
	n := w.initPrimary("a", 0xa)
	_, err := n.Stop(w.ctx, StopSpec{Timeout: 10 * time.Second})
	w.must(err)
	w.checkSeparateWALVolume(n)
	w.must(n.Start(w.ctx, StartSpec{Recovery: true, Settings: StandbySettings(), GateClosed: true}))
	f, err := n.Fence(w.ctx)
	w.must(err)
	if !f.Known {
		w.t.Fatalf("%+v", f)
	}
	before := w.space(n)
	w.must(n.MakeBallast(w.ctx))
	made := w.space(n)
	if before.Ballast != 0 || made.Ballast != cluster.BallastSize || before.Free-made.Free < cluster.BallastSize-mb { // Postgres may free some pages meanwhile
		w.t.Fatalf("the ballast takes nothing: %+v, then %+v", before, made)
	}
	w.must(durable.Reserve(w.ctx, filepath.Join(w.dir, "filler"), int64(made.Free-4*mb)))
	if s := w.space(n); !s.Tight() || !s.MayPromote() || !s.MustReleaseBallast() {
		w.t.Fatalf("%+v", s)
	}
	return n, f.Position
}

// checkSeparateWALVolume: the device that counts is that of pg_wal, wherever it is.
func (w *testCluster) checkSeparateWALVolume(n *node) {
	here := w.space(n)
	elsewhere := w.t.TempDir()
	w.must(os.Rename(n.dataFile("pg_wal"), n.dataFile("was")))
	w.must(os.Symlink(elsewhere, n.dataFile("pg_wal")))
	if s := w.space(n); here.Apart || !s.Apart || s.Size == here.Size {
		w.t.Errorf("pg_wal beside the state directory: %+v; elsewhere: %+v", here, s)
	}
	w.must(os.Remove(n.dataFile("pg_wal")))
	w.must(os.Rename(n.dataFile("was"), n.dataFile("pg_wal")))
}

// TestContractPromotionOnAFullDisk: without space for a segment a promotion crashes Postgres (E15); deleting the
// ballast first frees that space (PROTOCOL 5.6.a).
func TestContractPromotionOnAFullDisk(t *testing.T) {
	t.Run("ballast kept", func(t *testing.T) {
		w := smallDisk(t)
		n, at := standbyOnFullDisk(w)
		_, err := n.Promote(w.ctx, 2, at)
		if err == nil {
			t.Fatal("promoted without free space: the ballast is not needed any more")
		}
		w.waitFor("postgres has exited", func() bool { return !n.Running() })
		log, _ := os.ReadFile(filepath.Join(w.dir, "a", "log"))
		if !strings.Contains(string(log), "No space left on device") {
			t.Errorf("it failed for another reason: %v", err)
		}
	})
	t.Run("ballast deleted", func(t *testing.T) {
		w := smallDisk(t)
		n, at := standbyOnFullDisk(w)
		start := time.Now()
		w.must(n.DropBallast())
		t.Logf("deleted in %v", time.Since(start))
		if s := w.space(n); s.Ballast != 0 || s.Free < cluster.BallastSize {
			t.Errorf("%+v", s)
		}
		_, err := n.Promote(w.ctx, 2, at)
		w.must(err)
		w.must(n.Apply(w.ctx, Settings{}))
		w.waitFor("the quorum is off", func() bool { return n.CheckSettings(w.ctx) == nil })
		w.sql(n, "CREATE TABLE won AS SELECT g FROM generate_series(1, 10000) g")
		w.must(n.Checkpoint(w.ctx))
	})
}

// TestContractAbsentMemberSlot: an absent member keeps its slot until that retains a fifth of the disk. Then the WAL is
// removed. A user's slot stays, however much it retains (PROTOCOL 12.4).
func TestContractAbsentMemberSlot(t *testing.T) {
	w := smallDisk(t)
	n := w.initPrimary("a", 0xa)
	_, err := n.execFresh(w.ctx, "test", "ALTER SYSTEM SET wal_keep_size = 0")
	w.must(err)
	w.must(n.Reload())
	w.ensureSlots(n, activeMember(0xb), activeMember(0xc))
	absent := cluster.SlotTarget{Inc: 0xb}
	if kept := w.ensureSlots(n, absent, activeMember(0xc)); len(kept) != 1 || kept[0].Inc != 0xb || kept[0].Gone || kept[0].Most == 0 {
		t.Fatalf("%+v", kept)
	}
	oldest := func() cluster.LSN {
		at, err := n.OldestWAL()
		w.must(err)
		return at.LSN
	}
	begin := oldest()
	for range 5 {
		w.sql(n, "SELECT pg_logical_emit_message(false, 'x', 'x'), pg_switch_wal()")
	}
	w.must(n.Checkpoint(w.ctx))
	if at := oldest(); at != begin {
		t.Fatalf("the slot keeps nothing: WAL begins at %s, not at %s", at, begin)
	}
	if kept := w.ensureSlots(n, absent, activeMember(0xc)); len(kept) != 1 || !kept[0].Gone || kept[0].Bytes <= kept[0].Most {
		t.Fatalf("%+v of %+v", kept, w.space(n))
	}
	if kept := w.ensureSlots(n, absent, activeMember(0xc)); len(kept) != 1 || !kept[0].Gone {
		t.Fatalf("it was recreated: %+v", kept)
	}
	w.sql(n, "SELECT pg_drop_replication_slot('"+cluster.SlotName(0xc)+"')")
	w.waitFor("the WAL that no slot retains is removed", func() bool {
		w.must(n.Checkpoint(w.ctx))
		return oldest() > begin
	})
	if _, err := n.TerminateSender(w.ctx, cluster.SlotName(0xb)); err != nil { // it comes back, and asks to follow
		t.Error(err)
	}
	if kept := w.ensureSlots(n, absent); len(kept) != 1 || kept[0].Gone {
		t.Errorf("its slot was not recreated: %+v", kept)
	}
}

// TestContractSlotIsMadeOnce: a member that is about to stream gets its slot from whoever comes first, and the other
// one does not fail.
func TestContractSlotIsMadeOnce(t *testing.T) {
	w := newTestCluster(t)
	n := w.initPrimary("a", 0xa)
	for range 200 {
		other := make(chan error, 1)
		go func() {
			_, err := n.TerminateSender(w.ctx, cluster.SlotName(0xb))
			other <- err
		}()
		w.ensureSlots(n, activeMember(0xb))
		w.must(<-other)
		w.ensureSlots(n) // drops the slot
	}
	log, err := os.ReadFile(filepath.Join(w.dir, "a", "log"))
	w.must(err)
	if c := strings.Count(string(log), "already exists"); c != 0 {
		t.Errorf("Postgres logged %d times that the slot already exists", c)
	}
}

// TestContractFullDisk: a file that Rewrite has written before can be written on a disk without any free space, and a
// new one cannot (PROTOCOL 12.11.f).
func TestContractFullDisk(t *testing.T) {
	w := smallDisk(t)
	path := filepath.Join(w.dir, "promise")
	w.must(durable.Rewrite(path, []byte("1")))
	filler, err := os.Create(filepath.Join(w.dir, "filler"))
	w.must(err)
	defer filler.Close()
	for b := make([]byte, mb); err == nil; _, err = filler.Write(b) {
	}
	for i := range 3 {
		want := strings.Repeat("x", 10*i)
		if err := durable.Rewrite(path, []byte(want)); err != nil {
			t.Fatal(err)
		}
		if got, err := os.ReadFile(path); err != nil || string(got) != want {
			t.Errorf("%q, %v", got, err)
		}
	}
	if err := durable.WriteFile(path+"2", []byte("1")); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("the disk is not full: %v", err)
	}
}

// readOnly reports whether a statement gets the error of a read-only transaction.
func readOnly(w *testCluster, c *pgconn.PgConn, sql string) bool {
	w.t.Helper()
	_, err := c.Exec(w.ctx, sql).ReadAll()
	if err != nil && sqlState(err) != "25006" {
		w.t.Fatalf("%s: %v", sql, err)
	}
	return err != nil
}

// TestContractRefuseWrites: writes fail in existing and new sessions, unless these request a read-write transaction. A
// value that somebody has left in postgresql.auto.conf does not prevent it (PROTOCOL 12.11.c).
func TestContractRefuseWrites(t *testing.T) {
	w := newTestCluster(t)
	a := w.initPrimary("a", 0xa)
	w.sql(a, "CREATE ROLE app LOGIN; CREATE TABLE t (i int); GRANT ALL ON t TO app")
	_, err := a.execFresh(w.ctx, "test", "ALTER SYSTEM SET default_transaction_read_only = off")
	w.must(err)
	old, insert := w.connectAs(a, "app", "postgres", ""), "INSERT INTO t VALUES (1)"
	for _, refuse := range []bool{true, false} {
		w.must(a.RefuseWrites(w.ctx, refuse))
		w.waitFor("the server has read it", func() bool { return readOnly(w, old, insert) == refuse })
		w.waitFor("new sessions begin with it", func() bool { return readOnly(w, w.connectAs(a, "app", "postgres", ""), insert) == refuse })
		if readOnly(w, old, "BEGIN READ WRITE; "+insert+"; COMMIT") {
			if _, err := old.Exec(w.ctx, "ROLLBACK").ReadAll(); err != nil {
				t.Fatal(err)
			}
			t.Error("an operator cannot delete anything")
		}
		w.sql(a, insert) // our sessions can still write
	}
}

// TestContractTerminateSessions: a client whose commit waits for a standby sees its session terminated, and no success. From
// then on others read the row (PROTOCOL 3.6.b). A long transaction is terminated too, and rolled back (PROTOCOL
// 12.11.d).
func TestContractTerminateSessions(t *testing.T) {
	w := newTestCluster(t)
	a := w.initPrimary("a", 0xa)
	w.sql(a, "CREATE ROLE app LOGIN; CREATE TABLE t (i int); GRANT ALL ON t TO app")
	w.must(a.Apply(w.ctx, StandbySettings()))
	w.must(a.AwaitSettings(w.ctx))
	end := func(sql string, which cluster.Sessions, rows string) {
		t.Helper()
		c, done := w.connectAs(a, "app", "postgres", ""), make(chan error, 1)
		var tags string
		go func() {
			r, err := c.Exec(w.ctx, sql).ReadAll()
			for _, x := range r {
				tags += x.CommandTag.String()
			}
			done <- err
		}()
		w.waitFor("a session of that kind", func() bool {
			n, err := a.TerminateSessions(w.ctx, which, 0)
			return err == nil && n == 1
		})
		if err := <-done; err == nil || tags != "" {
			t.Errorf("%s: the client received %q, %v", sql, tags, err)
		}
		if got := w.sql(a, "SELECT count(*) FROM t")[0][0]; got != rows {
			t.Errorf("%s: then %s rows are read", sql, got)
		}
	}
	end("INSERT INTO t VALUES (1)", cluster.SessionsWaiting, "1")
	end("WITH x AS (INSERT INTO t VALUES (2) RETURNING i) SELECT pg_sleep(60) FROM x", cluster.SessionsWriting, "1")
}

// TestContractBatchIsTerminated: a procedure that commits as it goes has only young transactions (PROTOCOL 12.11.d).
func TestContractBatchIsTerminated(t *testing.T) {
	w := newTestCluster(t)
	a := w.initPrimary("a", 0xa)
	w.sql(a, "CREATE TABLE t (i int); CREATE ROLE app LOGIN; GRANT ALL ON t TO app")
	c, done := w.connectAs(a, "app", "postgres", ""), make(chan error, 1)
	go func() {
		_, err := c.Exec(w.ctx, "DO $$ BEGIN LOOP INSERT INTO t VALUES (1); PERFORM pg_sleep(0.01); COMMIT; END LOOP; END $$").ReadAll()
		done <- err
	}()
	w.waitFor("the session is terminated", func() bool {
		n, err := a.TerminateSessions(w.ctx, cluster.SessionsWriting, 2*time.Second)
		return err == nil && n == 1
	})
	if err := <-done; sqlState(err) != "57P01" {
		t.Error(err)
	}
}
