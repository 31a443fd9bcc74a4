// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/ledger"
)

// TestConsumers: who reads changes from a logical slot that is to survive a failover sees every committed row, and no other one.
func TestConsumers(t *testing.T) { consumers(t, image(), 26201) }

// TestConsumersOn17 is the same on the first version that can do it.
func TestConsumersOn17(t *testing.T) {
	onlyVariants(t)
	consumers(t, imageOf("17"), 26211)
}

// seenTwice is how old the rows may be that a consumer gets twice: it confirms every second, and each standby copies that every second.
const seenTwice = 4 * time.Second

// consumers follows docs/logical.md, and takes a consumer through the death of a primary whose last commits nobody else has, its return, and a
// switchover to it. A second consumer, of an ordinary slot, shows what would go wrong, and that the check notices it.
func consumers(t *testing.T, image string, port int) {
	w := quietWorld(t, setup{project: fmt.Sprintf("pgq-consumers-%d", port), port: port, image: image, args: []string{"-c", "wal_level=logical"}})
	w.front(port + 8)
	first := w.primary()
	page := openPage(t, "logical.md", w.Environ())
	page.next("failover => true")
	for _, slot := range []string{"loose", "old"} {
		_, err := w.sql(w.ctx, first, "select pg_create_logical_replication_slot('"+slot+"', 'test_decoding')")
		w.must(err)
	}
	w.advised("the logical slot old ends with the next change of primary", true)
	page.next("ALTER_REPLICATION_SLOT old")
	w.advised("the logical slot old ends with the next change of primary", false)
	page.next("pg_drop_replication_slot('old')")
	dsn, err := w.DSN()
	w.must(err)
	w.ledger, err = ledger.Start(w.ctx, ledger.Options{DSN: dsn, Writers: 2}) // no row is older than the slots
	w.must(err)
	kept, loose := w.consumer("cdc", "host=db port=5434"), w.consumer("loose", "host=pg1,pg2,pg3 target_session_attrs=read-write")
	w.copied("cdc")
	if _, err := w.exec(w.ctx, first, "pgquorum switchover"); err == nil || !strings.Contains(err.Error(), "would be lost: loose.") {
		t.Fatalf("a switchover that destroys a slot: %v", err)
	}

	// A row that only this primary has: an ordinary consumer sees it, and then it is lost.
	var changes []time.Time
	_, err = w.cut(w.ctx, first, postgresPort, raftPort, w.standbys(first)...) // ends with the container
	w.must(err)
	_, err = w.sql(w.ctx, first, "set synchronous_commit = local; insert into ledger select run, 99, 0 from ledger limit 1")
	w.must(err)
	waitLog(t, loose, "writer[integer]:99", 1)
	changes = append(changes, time.Now())
	w.must(w.container(first).Kill(w.ctx))
	w.writes()
	w.catchesUp(kept)

	w.must(w.container(first).Restart(w.ctx))
	w.redundant(time.Minute)
	w.copied("cdc")
	changes = append(changes, time.Now())
	_, err = w.exec(w.ctx, first, "pgquorum switchover "+first)
	w.must(err)
	w.writes()

	h := w.ledger.Stop()
	w.catchesUp(kept)
	stored, err := w.ledger.Stored(w.ctx)
	w.must(err)
	r := ledger.CheckStream(w.seen(kept), stored)
	if err := r.Err(); err != nil || r.Returns > len(changes) {
		t.Errorf("%d returns: %v", r.Returns, err)
	}
	w.onlyFresh(r.Repeated, h, changes)
	t.Logf("%d rows seen, %d of them twice", len(stored), len(r.Repeated))
	if r := ledger.CheckStream(w.seen(loose), stored); len(r.Missing) == 0 || len(r.Phantoms) == 0 {
		t.Errorf("an ordinary slot misses %d rows and shows %d that are not there: this test could not fail", len(r.Missing), len(r.Phantoms))
	}
}

// consumer runs pg_recvlogical, which connects again by itself.
func (w *world) consumer(slot, where string) docker.Container {
	w.t.Helper()
	password, err := w.Password()
	w.must(err)
	return start(w.t, docker.Options{
		Image: w.image, Env: []string{"PGPASSWORD=" + password}, Name: unique(w.t) + "-" + slot,
		Flags: []string{"--network", w.Project() + "_default", "--tmpfs", "/var/lib/postgresql", "--entrypoint", "pg_recvlogical"},
		Args: []string{"-d", where + " user=postgres dbname=postgres connect_timeout=2", "--slot", slot, "--start", "-f", "-", "-s", "1", "-F", "1",
			"-o", "skip-empty-xacts=1"},
	})
}

// seen are the rows that a consumer has printed.
func (w *world) seen(c docker.Container) ledger.Stream { return w.ledger.Read(logs(w.t, c)) }

// catchesUp waits until a consumer has seen all rows that are there now.
func (w *world) catchesUp(c docker.Container) {
	w.t.Helper()
	stored, err := w.ledger.Stored(w.ctx)
	w.must(err)
	began := time.Now()
	ctx, cancel := w.limit(30 * time.Second)
	defer cancel()
	w.must(docker.Wait(ctx, "the consumer to go on", func(context.Context) error {
		r := ledger.CheckStream(w.seen(c), stored)
		r.Phantoms = nil // rows that have come since
		return r.Err()
	}))
	w.t.Logf("the consumer has everything after %s", time.Since(began).Round(time.Millisecond))
}

// copied waits until every standby could go on with a slot.
func (w *world) copied(slot string) {
	w.t.Helper()
	began := time.Now()
	ctx, cancel := w.limit(30 * time.Second)
	defer cancel()
	for _, n := range w.standbys(w.primary()) {
		w.must(docker.Wait(ctx, n+" to have a copy of the slot", func(ctx context.Context) error {
			there, err := w.sql(ctx, n, "select count(*) from pg_replication_slots where synced and not temporary and invalidation_reason is null and slot_name = '"+slot+"'")
			if err == nil && there != "1" {
				err = fmt.Errorf("it has %s", there)
			}
			return err
		}))
	}
	w.t.Logf("every standby has the slot after %s", time.Since(began).Round(time.Millisecond))
	w.advised("the logical slot "+slot, false)
}

// advised waits until `pgquorum status` says something, or does not say it any more.
func (w *world) advised(text string, want bool) {
	w.t.Helper()
	ctx, cancel := w.limit(20 * time.Second)
	defer cancel()
	w.must(docker.Wait(ctx, fmt.Sprintf("the status to say %q: %t", text, want), func(ctx context.Context) error {
		said, err := w.exec(ctx, w.primary(), "pgquorum status")
		if err == nil && strings.Contains(strings.Join(strings.Fields(said), " "), text) != want {
			err = fmt.Errorf("it says\n%s", said)
		}
		return err
	}))
}

// onlyFresh checks that what a consumer has seen twice was written shortly before a change of primary.
func (w *world) onlyFresh(twice []ledger.Key, h ledger.History, changes []time.Time) {
	w.t.Helper()
	done := map[ledger.Key]time.Time{}
	for _, a := range h {
		done[a.Key] = a.Done
	}
	for _, k := range twice {
		fresh := false
		for _, c := range changes {
			fresh = fresh || done[k].After(c.Add(-seenTwice)) && done[k].Before(c.Add(seenTwice))
		}
		if !fresh {
			w.t.Fatalf("row %+v came twice, and was long confirmed: it was written at %s, and the primary changed at %v", k, done[k], changes)
		}
	}
}
