// SPDX-License-Identifier: Apache-2.0

//go:build contract

package pgctl

import (
	"errors"
	"fmt"
	"testing"
)

// TestContractSubscriptions: an apply worker that is running begins to wait for standbys (PROTOCOL 3.7.c).
func TestContractSubscriptions(t *testing.T) {
	w := newTestCluster(t)
	a := w.initPrimary("a", 0xa)
	w.alterSystem(a, "wal_level = logical")
	w.alterSystem(a, "wal_retrieve_retry_interval = 50")
	_, err := a.Stop(w.ctx, StopSpec{})
	w.must(err)
	w.must(a.Start(w.ctx, StartSpec{}))
	w.must(a.OpenGate(w.ctx))
	in := func(db, sql string) [][]string {
		t.Helper()
		rows, err := a.queryDatabase(w.ctx, db, sql)
		w.must(err)
		return rows
	}
	in(mainDB, "CREATE DATABASE shop")
	in(mainDB, "CREATE TABLE public.t (i int); CREATE PUBLICATION p FOR TABLE public.t")
	in(mainDB, "SELECT pg_create_logical_replication_slot('usual', 'pgoutput')")
	in("shop", fmt.Sprintf(`CREATE TABLE public.t (i int);
		CREATE SUBSCRIPTION usual CONNECTION 'host=127.0.0.1 hostaddr=127.0.0.1 port=%d user=postgres password=p dbname=postgres' PUBLICATION p WITH (create_slot = false, copy_data = false);
		CREATE SUBSCRIPTION spelled CONNECTION '' PUBLICATION p WITH (connect = false, synchronous_commit = 'False');
		CREATE SUBSCRIPTION chosen CONNECTION '' PUBLICATION p WITH (connect = false, synchronous_commit = local)`, a.port))
	w.must(a.Apply(w.ctx, Settings{SyncNames: []string{"absent"}, SyncK: 1}))
	_, err = a.Settle(w.ctx, SettleSpec{FromZero: true, NoBarrier: true}, func(string) {})
	w.must(err)
	w.sql(a, "INSERT INTO t VALUES (1)")
	w.waitFor("a row is applied without a standby", func() bool { return len(in("shop", "TABLE public.t")) == 1 })

	for _, want := range []bool{true, false} {
		if changed, err := SubscriptionsOf(a.Postgres).RaiseSyncCommit(w.ctx); err != nil || changed != want {
			t.Fatalf("changed: %t, %v", changed, err)
		}
	}
	if got := fmt.Sprint(w.sql(a, "SELECT subname, subsynccommit FROM pg_subscription ORDER BY 1")); got != "[[chosen local] [spelled on] [usual on]]" {
		t.Error(got)
	}
	w.sql(a, "INSERT INTO t VALUES (2)")
	w.waitFor("the apply worker waits for a standby", func() bool {
		return len(w.sql(a, "SELECT FROM pg_stat_subscription JOIN pg_stat_activity USING (pid) WHERE wait_event = 'SyncRep'")) == 1
	})
}

// TestContractSubscriptionBeingAltered: a user's command that has read the subscription's row succeeds.
func TestContractSubscriptionBeingAltered(t *testing.T) {
	w := newTestCluster(t)
	a := w.initPrimary("a", 0xa)
	w.must(a.OpenGate(w.ctx))
	w.sql(a, "CREATE ROLE u LOGIN SUPERUSER")
	blocker, user := w.connectUser(a), w.connectUser(a)
	w.exec(user, "SET synchronous_commit = local; CREATE SUBSCRIPTION s CONNECTION '' PUBLICATION p WITH (connect = false)")
	w.exec(blocker, "BEGIN; COMMENT ON SUBSCRIPTION s IS 'locked'")
	altering := user.Exec(w.ctx, "ALTER SUBSCRIPTION s CONNECTION 'dbname=other'")
	w.waitFor("the command waits", func() bool { return len(w.sql(a, "SELECT FROM pg_locks WHERE NOT granted")) == 1 })

	_, err := SubscriptionsOf(a.Postgres).RaiseSyncCommit(w.ctx)
	if !errors.Is(err, ErrSubscriptionBusy) {
		t.Errorf("a subscription that is being altered: %v", err)
	}
	w.exec(blocker, "ROLLBACK")
	w.must(altering.Close())

	_, err = SubscriptionsOf(a.Postgres).RaiseSyncCommit(w.ctx)
	w.must(err)
	if got := fmt.Sprint(w.sql(a, "SELECT subconninfo, subsynccommit FROM pg_subscription")); got != "[[dbname=other on]]" {
		t.Error(got)
	}
}
