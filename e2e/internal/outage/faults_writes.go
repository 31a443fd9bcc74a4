// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package outage

import (
	"context"
	"errors"
	"strings"

	"github.com/pgquorum/pgquorum/e2e/docker"
	"github.com/pgquorum/pgquorum/e2e/internal/harness"
)

// writeFaults make the primary refuse the writes of all clients. The rights of one role, or on one table, are the
// application's own business.
func writeFaults(_ context.Context, on target) (all []fault, err error) {
	if !on.isPrimary() {
		return nil, nil
	}
	for scope, alter := range map[string]string{"system": "alter system", "database": "alter database shop", "roles": "alter role all"} {
		apply := func(ctx context.Context, later *undoList) error { return defaultToReadOnly(ctx, on, alter, later) }
		all = append(all, fault{"writes", "read-only-" + scope, on, apply})
	}
	apply := func(ctx context.Context, later *undoList) error { return exhaustIDs(ctx, on, later) }
	return append(all, fault{"writes", "wraparound", on, apply}), nil
}

func defaultToReadOnly(ctx context.Context, on target, alter string, later *undoList) error {
	const setting, reload = " default_transaction_read_only", "select pg_reload_conf()"
	later.add(func(ctx context.Context) error {
		return runSQL(ctx, on.Container, "shop", alter+" reset"+setting, reload)
	})
	err := runSQL(ctx, on.Container, "shop", alter+" set"+setting+" = on", reload)
	if err != nil {
		return err
	}
	return awaitRefusal(ctx, on, "read-only transaction")
}

// exhaustIDs makes a table look so old that PostgreSQL assigns no more transaction IDs. A lock keeps autovacuum from curing that.
func exhaustIDs(ctx context.Context, on target, later *undoList) error {
	const (
		holder  = "select pid from pg_locks where relation = 'aged'::regclass and mode = 'ShareLock' and granted"
		longAgo = "((pg_current_xact_id()::text::bigint + 2149483648) % 4294967296)::text::xid" // two million before the wraparound
	)
	err := runSQL(ctx, on.Container, "shop", "create table if not exists aged ()")
	if err != nil {
		return err
	}
	go func() { // it ends when it is terminated
		_ = runSQL(context.WithoutCancel(ctx), on.Container, "shop", "begin", "lock aged in share mode", "select pg_sleep(3600)")
	}()
	later.add(func(ctx context.Context) error {
		return runSQL(ctx, on.Container, "shop", "select pg_terminate_backend(pid, 60000) from ("+holder+") h", "vacuum")
	})
	err = docker.Wait(ctx, "the lock", func(ctx context.Context) error {
		return runSQL(ctx, on.Container, "shop", "do $$ begin assert exists ("+holder+"); end $$")
	})
	if err != nil {
		return err
	}
	err = runSQL(ctx, on.Container, "shop",
		"update pg_class set relfrozenxid = "+longAgo+" where relname = 'aged'",
		"update pg_database set datfrozenxid = "+longAgo+" where datname = 'shop'")
	if err != nil {
		return err
	}
	err = runSQL(ctx, on.Container, "template1", "vacuum freeze") // PostgreSQL then computes its limits again
	if err != nil {
		return err
	}
	return awaitRefusal(ctx, on, "not accepting commands")
}

func awaitRefusal(ctx context.Context, on target, says string) error {
	return docker.Wait(ctx, "a write to be refused", func(ctx context.Context) error {
		res, err := harness.Psql(ctx, on.Container, "-XU", "shop", "-c", "insert into orders default values")
		return errors.Join(err, harness.ErrorIf(!strings.Contains(res.Stderr, says), res.Stdout+res.Stderr))
	})
}
