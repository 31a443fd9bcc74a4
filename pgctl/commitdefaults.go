// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"context"
	"fmt"
)

// A role or a database can have a synchronous_commit of its own. On a single server, local and remote_write are as
// durable as on, but in a cluster a failover could lose their commits. So in quorum mode the primary raises them, and in
// async mode, or when the data leaves the cluster, they come back (PROTOCOL 3.7.d).
//
// Postgres reads the value in any case, and stores it as it was written. So the spelling of the raised value is the
// record of the old one. That record changes atomically with the setting, is in every dump, backup and upgrade, and ends
// when the user sets another value.

// CommitDefaults are the values of synchronous_commit that the roles and databases of a server have.
type CommitDefaults struct{ p *Postgres }

// CommitDefaultsOf returns the CommitDefaults of a server.
func CommitDefaultsOf(p *Postgres) CommitDefaults { return CommitDefaults{p} }

// These queries return the rows of pg_db_role_setting that are to change, with the old and the new element. Each is one
// line, for a single-user server.
const (
	commitSpellingsSQL = ` FROM pg_db_role_setting, unnest(setconfig) c, (VALUES ('synchronous_commit=local', 'synchronous_commit=oN'), ` +
		`('synchronous_commit=remote_write', 'synchronous_commit=tRUE')) spelling (low, raised)`
	lowDefaultsSQL    = `SELECT setdatabase, setrole, c, raised` + commitSpellingsSQL + ` WHERE lower(c) = low`
	raisedDefaultsSQL = `SELECT setdatabase, setrole, c, low` + commitSpellingsSQL + ` WHERE c = raised`
)

// changeDefaultsSQL applies the result of one of these queries. It updates the catalog, because ALTER ROLE might overwrite a
// value that the user has just set.
func changeDefaultsSQL(query string) string {
	return `UPDATE pg_db_role_setting SET setconfig = array_replace(setconfig, was, becomes) FROM (` + query + `) change (db, role, was, becomes) ` +
		`WHERE setdatabase = db AND setrole = role ` +
		`RETURNING (SELECT rolname FROM pg_roles WHERE oid = role), (SELECT datname FROM pg_database WHERE oid = db)`
}

// Raise changes local and remote_write to on, for the sessions that begin from now on. Call it on a primary only.
func (d CommitDefaults) Raise(ctx context.Context) (changed bool, err error) {
	rows, err := d.change(ctx, lowDefaultsSQL)
	for _, r := range rows {
		d.p.opt.Log.Warn("synchronous_commit of a role or database was raised to on, so that a failover loses none of its commits", "role", r[0], "db", r[1])
	}
	return len(rows) > 0, err
}

// Restore undoes Raise.
func (d CommitDefaults) Restore(ctx context.Context) error {
	rows, err := d.change(ctx, raisedDefaultsSQL)
	for _, r := range rows {
		d.p.opt.Log.Info("synchronous_commit of a role or database has its own value again", "role", r[0], "db", r[1])
	}
	return err
}

func (d CommitDefaults) change(ctx context.Context, query string) ([]row, error) {
	out, err := d.p.queryPeriodic(ctx, forMonitoring, query)
	if err == nil && len(out[0]) > 0 {
		// The user's commands read their row without locking it, and fail if it changes. Logins need a weaker lock.
		out, err = d.p.queryPooled(ctx, forMonitoring, "LOCK pg_db_role_setting IN SHARE ROW EXCLUSIVE MODE NOWAIT; "+changeDefaultsSQL(query))
	}
	if sqlState(err) == codeLockNotAvailable { // the next round tries again
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("change synchronous_commit of roles and databases: %w", err)
	}
	return out[len(out)-1], nil
}
