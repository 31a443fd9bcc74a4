// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package outage

import (
	"context"
	"errors"
	"strings"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
)

// loginFaults let every client's login hang after its password. A process that is stopped while it holds a lock does the
// same, but only by chance. The node's own sessions skip login triggers, so it notices nothing by itself.
func loginFaults(_ context.Context, on target) ([]fault, error) {
	if !on.isPrimary() {
		return nil, nil
	}
	apply := func(ctx context.Context, later *undoList) error { return hangLogins(ctx, on, later) }
	return []fault{{"logins", "hang", on, apply}}, nil
}

func hangLogins(ctx context.Context, on target, later *undoList) error {
	const withoutTriggers = "dbname=shop options=-cevent_triggers=off"
	later.add(func(ctx context.Context) error {
		return runSQL(ctx, on.Container, withoutTriggers, "drop function if exists hang cascade",
			"select pg_terminate_backend(pid) from pg_stat_get_backend_idset() id, pg_stat_get_backend_pid(id) pid "+
				"where pg_stat_get_backend_wait_event(id) = 'PgSleep'")
	})
	err := runSQL(ctx, on.Container, withoutTriggers,
		"create function hang() returns event_trigger language plpgsql as 'begin perform pg_sleep(3600); end'",
		"create event trigger hang on login execute function hang()")
	if err != nil {
		return err
	}
	res, err := harness.Psql(ctx, on.Container, "-XU", "shop", "-d", "connect_timeout=3", "-c", "select")
	return errors.Join(err, harness.ErrorIf(!strings.Contains(res.Stderr, "timeout expired"), "a login does not hang: "+res.Stderr))
}
