// SPDX-License-Identifier: Apache-2.0

//go:build contract

package pgctl

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/data/unlogged"
)

// The tests of PROTOCOL 10.11.

const (
	createCarts = `CREATE EXTENSION amcheck;
		CREATE UNLOGGED TABLE carts (i serial PRIMARY KEY, p point, tags int[], big text);
		CREATE INDEX ON carts USING gist (p); CREATE INDEX ON carts USING spgist (p); CREATE INDEX ON carts USING gin (tags);
		CREATE INDEX ON carts USING hash (i); CREATE INDEX ON carts USING brin (i);
		INSERT INTO carts (p, tags, big) SELECT point(g % 100, g / 100), array[g % 97],
			CASE WHEN g % 1000 = 0 THEN (SELECT string_agg(md5(x::text), '') FROM generate_series(1, 500) x) END
			FROM generate_series(1, 20000) g;
		DELETE FROM carts WHERE i % 10 = 3`
	sumOfCarts = `SELECT count(*), md5(string_agg(c::text, '' ORDER BY i)), (SELECT last_value FROM carts_i_seq) FROM carts c`
)

// brokenConn fails after so many bytes.
type brokenConn struct {
	net.Conn
	left int
}

func (c *brokenConn) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b[:min(len(b), c.left)])
	if c.left -= n; n < len(b) {
		err = errors.Join(err, errors.New("the link broke"))
	}
	return n, err
}

// dialStage leads to a node's stage, over a link that carries so many bytes. Each result of Receive goes to received.
func dialStage(n *node, bytes int, received chan<- error) unlogged.Dial {
	return func(context.Context) (net.Conn, error) {
		near, far := net.Pipe()
		go func() { received <- errors.Join(n.UnloggedStage().Receive(far), far.Close()) }()
		return &brokenConn{near, bytes}, nil
	}
}

func (w *testCluster) sendUnlogged(from, to *node, bytes int) error {
	received := make(chan error, 1)
	err := unlogged.Send(w.ctx, dialStage(to, bytes, received), from.opt.DataDir, from.UnloggedID())
	return errors.Join(err, <-received)
}

// shutDownFor stops a primary so that its standby gets all WAL, and returns the end of that.
func (w *testCluster) shutDownFor(primary, standby *node) cluster.Position {
	w.t.Helper()
	stopped, err := primary.Stop(w.ctx, StopSpec{KeepSlots: []string{cluster.SlotName(standby.inc)}, Timeout: time.Minute})
	w.must(err)
	return cluster.Position{Timeline: stopped.Timeline, LSN: stopped.ShutdownEnd}
}

// promoteAlone promotes a node at the end of its WAL, after which its commits wait for nobody.
func (w *testCluster) promoteAlone(n *node) {
	w.t.Helper()
	fenced, err := n.Fence(w.ctx)
	w.must(err)
	w.must(n.CloseGateFor(w.ctx, Settings{Recovery: true}))
	_, err = n.Promote(w.ctx, fenced.Position.Timeline+2, fenced.Position)
	w.must(err)
}

func (w *testCluster) expectRow(n *node, query string, want ...string) {
	w.t.Helper()
	if got := w.sql(n, query)[0]; !slices.Equal(got, want) {
		w.t.Errorf("%s: %s: %q, want %q", n.name, query, got, want)
	}
}

func (w *testCluster) expectEmptyStage(n *node) {
	w.t.Helper()
	_ = filepath.WalkDir(n.opt.DataDir, func(path string, _ fs.DirEntry, _ error) error {
		if strings.Contains(path, "pgsql_tmp_unlogged") {
			w.t.Errorf("%s is left", path)
		}
		return nil
	})
}

// checkCarts writes to the table, and then compares what each index finds with the table itself.
func (w *testCluster) checkCarts(n *node) {
	w.t.Helper()
	w.sql(n, "INSERT INTO carts (p, tags) SELECT point(g % 100, g / 100), array[1] FROM generate_series(1, 5000) g")
	w.expectRow(n, "SELECT count(*) FROM verify_heapam('carts', check_toast => true)", "0")
	w.sql(n, "SELECT bt_index_parent_check('carts_pkey', true)")
	indexes := w.sql(n, "SELECT c.relname, a.amname FROM pg_index JOIN pg_class c ON c.oid = indexrelid JOIN pg_am a ON a.oid = relam WHERE indrelid = 'carts'::regclass")
	const inBox, inRange = "p <@ box '(0,0),(99,30)'", "i BETWEEN 100 AND 22000"
	conditions := map[string]string{"btree": inRange, "brin": inRange, "hash": "i = 4711", "gist": inBox, "spgist": inBox, "gin": "tags @> array[1]"}
	for _, index := range indexes {
		query := "SELECT count(*) FROM carts WHERE " + conditions[index[1]]
		want := w.sql(n, "SET enable_bitmapscan = off; SET enable_indexscan = off; "+query)[0]
		// The transaction is never committed, so the other indexes are hidden only from this query.
		onlyThis := fmt.Sprintf("BEGIN; SET enable_seqscan = off; UPDATE pg_index SET indisvalid = false WHERE indrelid = 'carts'::regclass AND indexrelid <> '%s'::regclass; ", index[0])
		if plan := fmt.Sprint(w.sql(n, onlyThis+"EXPLAIN "+query)); !strings.Contains(plan, index[0]) {
			w.t.Errorf("%s is not used: %s", index[0], plan)
		}
		w.expectRow(n, onlyThis+query, want...)
	}
}

// TestContractUnloggedCopy: the successor has all rows, indexes, TOAST and sequences, in each database and tablespace. They are
// still unlogged, so a restart keeps them and a crash does not.
func TestContractUnloggedCopy(t *testing.T) {
	w := newTestCluster(t)
	a, b := w.primaryAndStandby(func(a *node) { w.tablespace(a, "far") })
	w.sql(a, createCarts)
	w.sql(a, "CREATE UNLOGGED TABLE spaced TABLESPACE far AS SELECT generate_series(1, 1000) i; CREATE UNLOGGED TABLE nothing (i int PRIMARY KEY)")
	_, err := a.execFresh(w.ctx, "test", "VACUUM public.carts") // it writes the maps
	w.must(err)
	w.exec(w.connectAs(a, "postgres", "shop", ""), "CREATE UNLOGGED TABLE elsewhere AS SELECT 7 i")
	sum := w.sql(a, sumOfCarts)[0]
	w.awaitReceived(b, parseLSN(w.sql(a, "SELECT pg_current_wal_flush_lsn()")[0][0]))

	cost, err := unlogged.Try(w.ctx, dialStage(b, 1<<30, make(chan error, 2)), a.opt.DataDir)
	if err != nil || cost.Bytes < 1<<20 || cost.Time <= 0 {
		t.Fatalf("the trial finds %+v, %v", cost, err)
	}
	w.expectEmptyStage(b)

	w.shutDownFor(a, b)
	w.must(w.sendUnlogged(a, b, 1<<30))
	w.promoteAlone(b)
	w.expectRow(b, sumOfCarts, sum...)
	w.expectRow(b, "SELECT (SELECT count(*) FROM spaced), (SELECT count(*) FROM nothing)", "1000", "0")
	w.must(b.OpenGate(w.ctx))
	if got := w.value(w.connectAs(b, "postgres", "shop", ""), "SELECT sum(i) FROM elsewhere"); got != "7" || b.UnloggedID() != a.UnloggedID() {
		t.Errorf("the other database has %q, and the ID %d is %d", got, a.UnloggedID(), b.UnloggedID())
	}
	w.expectEmptyStage(b)
	w.checkCarts(b)

	w.must(b.Checkpoint(w.ctx))
	_, err = b.Stop(w.ctx, StopSpec{Timeout: time.Minute})
	w.must(err)
	w.must(errors.Join(b.UnloggedStage().Drop(), b.Start(w.ctx, StartSpec{})))
	w.expectRow(b, "SELECT count(*), current_setting('recovery_end_command') FROM carts", "23000", "")
	w.must(errors.Join(b.Kill(), b.Gone(w.ctx)))
	if err := unlogged.Send(w.ctx, nil, b.opt.DataDir, 0); err == nil {
		t.Error("the files of a crash are sent")
	}
	w.must(b.Start(w.ctx, StartSpec{}))
	w.expectRow(b, "SELECT count(*) FROM carts", "0")
}

// TestContractUnloggedCopyFails: the tables are then empty and sound, and the ID tells the gateways.
func TestContractUnloggedCopyFails(t *testing.T) {
	for name, fail := range map[string]func(w *testCluster, a, b *node){
		"interrupted": func(w *testCluster, a, b *node) {
			if err := w.sendUnlogged(a, b, 1<<20); err == nil || !strings.Contains(err.Error(), "receive base/") {
				w.t.Fatalf("the copy has not ended in a file: %v", err)
			}
			w.expectEmptyStage(b)
		},
		"outdated": func(w *testCluster, a, b *node) {
			w.must(w.sendUnlogged(a, b, 1<<30))
			w.must(a.Start(w.ctx, StartSpec{}))
			w.sql(a, "DELETE FROM carts")
			w.awaitStreaming(b, a, "b.e1")
			w.shutDownFor(a, b)
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := newTestCluster(t)
			a, b := w.primaryAndStandby()
			w.sql(a, createCarts)
			w.shutDownFor(a, b)
			fail(w, a, b)
			w.promoteAlone(b)
			w.expectRow(b, "SELECT count(*) FROM carts", "0")
			if b.UnloggedID() == a.UnloggedID() {
				t.Error("the ID is the same")
			}
			w.expectEmptyStage(b)
			w.sql(b, "SELECT bt_index_parent_check('carts_pkey', true)")
		})
	}
}

// TestContractUnloggedHalfInstalled: PostgreSQL exits, and never leaves recovery with a part of the files.
func TestContractUnloggedHalfInstalled(t *testing.T) {
	w := newTestCluster(t)
	a, b := w.primaryAndStandby()
	w.sql(a, createCarts)
	index := w.sql(a, "SELECT pg_relation_filepath('carts_pkey')")[0][0]
	end := w.shutDownFor(a, b)
	// No file can be renamed over a directory.
	w.must(os.MkdirAll(b.dataFile(index+"_fsm/obstacle"), 0o700))
	w.must(os.WriteFile(a.dataFile(index+"_fsm"), nil, 0o600))
	w.must(w.sendUnlogged(a, b, 1<<30))
	_, err := b.Fence(w.ctx)
	w.must(err)
	if _, err := b.Promote(w.ctx, 3, end); err == nil {
		t.Fatal("it is promoted")
	}
	w.waitFor("postgres exits", func() bool { return !b.Running() })
}

// TestContractUnloggedOwn: a primary that is elected after its own shutdown, as with upgraded data, keeps its files.
func TestContractUnloggedOwn(t *testing.T) {
	w := newTestCluster(t)
	a := w.initPrimary("a", 0xa)
	w.sql(a, createCarts)
	sum := w.sql(a, sumOfCarts)[0]
	_, err := a.Stop(w.ctx, StopSpec{Timeout: time.Minute})
	w.must(err)
	w.must(a.Start(w.ctx, StartSpec{Recovery: true, Elected: true, Settings: StandbySettings()}))
	w.promoteAlone(a)
	w.expectRow(a, sumOfCarts, sum...)
	w.expectEmptyStage(a)
	w.checkCarts(a)
}
