// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"context"
	"errors"
	"fmt"
)

// A subscription has its own synchronous_commit, which is off by default. Its apply worker then confirms changes to the
// publisher that no standby has yet. After a failover they are missing here, and the publisher never sends them again.

// Subscriptions are those of all databases of a server.
type Subscriptions struct{ p *Postgres }

// SubscriptionsOf returns the subscriptions of a server.
func SubscriptionsOf(p *Postgres) Subscriptions { return Subscriptions{p} }

const asyncSubscriptionsSQL = `SELECT oid FROM pg_subscription WHERE lower(subsynccommit) IN ('off', 'false', 'no', '0')`

// raiseSubscriptionsSQL updates the shared catalog, which apply workers watch. ALTER SUBSCRIPTION would need a free
// connection to each database, fire its event triggers, and might overwrite a value that the user has just set.
// The user's commands read their row without locking it, and fail if it changes; only the table's lock excludes them.
const raiseSubscriptionsSQL = `LOCK pg_subscription IN SHARE ROW EXCLUSIVE MODE NOWAIT;
	UPDATE pg_subscription SET subsynccommit = 'on' WHERE oid IN (` + asyncSubscriptionsSQL + ` FOR UPDATE SKIP LOCKED)
	RETURNING subname, (SELECT datname FROM pg_database d WHERE d.oid = subdbid)`

// ErrSubscriptionBusy means that a subscription keeps synchronous_commit = off for now, because an open transaction is
// changing subscriptions.
var ErrSubscriptionBusy = errors.New("a transaction has locked the subscriptions")

// RaiseSyncCommit changes their synchronous_commit from off to on, so that they confirm nothing to a publisher that a
// failover could lose (PROTOCOL 3.7.c). Call it on a primary only.
func (s Subscriptions) RaiseSyncCommit(ctx context.Context) (changed bool, err error) {
	out, err := s.p.queryPeriodic(ctx, forMonitoring, asyncSubscriptionsSQL)
	if err == nil && len(out[0]) > 0 {
		out, err = s.p.queryPooled(ctx, forMonitoring, raiseSubscriptionsSQL)
	}
	if sqlState(err) == codeLockNotAvailable {
		err = ErrSubscriptionBusy
	}
	if err != nil {
		return false, fmt.Errorf("raise synchronous_commit of subscriptions: %w", err)
	}
	raised := lastResult(out)
	for _, r := range raised {
		s.p.opt.Log.Warn("synchronous_commit of a subscription was raised from off to on: set it to local if a failover may lose its rows", "name", r[0], "db", r[1])
	}
	return len(raised) > 0, nil
}
