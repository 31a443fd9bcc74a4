// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"net/netip"
	"slices"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/conf"
	"github.com/pgquorum/pgquorum/pgctl/slots"
)

// blockerSQL lists the slots if max_replication_slots is reached, and one error in the configuration files.
// pg_file_settings also reports an error if a setting needs a restart, or names an object of another database; those
// are filtered out.
const blockerSQL = `SELECT slot_name FROM pg_replication_slots WHERE (SELECT count(*) FROM pg_replication_slots) >= current_setting('max_replication_slots')::int;
WITH s AS (SELECT * FROM pg_file_settings) SELECT sourcefile, sourceline, error FROM s WHERE error IS NOT NULL AND (NOT EXISTS (SELECT FROM s WHERE applied)
	OR lower(name) IN (SELECT lower(name) FROM pg_settings WHERE vartype <> 'string' AND NOT pending_restart)) LIMIT 1`

// ReplicationBlocker explains why a member could not follow this server if it were the primary (PROTOCOL 12.2.d), or
// returns "".
func (p *Postgres) ReplicationBlocker(ctx context.Context, members []cluster.SlotTarget) (string, error) {
	out, err := p.queryPeriodic(ctx, forMonitoring, splitScript(blockerSQL)...)
	if err != nil {
		return "", fmt.Errorf("check slots and settings: %w", err)
	}
	if configErrors := out[1]; len(configErrors) > 0 {
		r := configErrors[0]
		return fmt.Sprintf("there is an error in line %s of %s: %s. Correct it: until then, this node starts with the last good settings",
			r[1], r[0], r[2]), nil
	}
	for _, m := range members {
		if all := out[0]; len(all) > 0 && !m.Archive && !slices.ContainsFunc(all, func(r row) bool { return r[0] == m.Slot() }) {
			return fmt.Sprintf("all %d replication slots are in use, and none is left for a node that has to follow this one: drop a slot of yours here "+
				"(docs/guides/troubleshooting.md#no-replication-slot-is-left), or raise max_replication_slots", len(all)), nil
		}
	}
	return "", nil
}

// BlockingSetting names the user's setting that keeps the other nodes from connecting, or returns "".
func (p *Postgres) BlockingSetting() string {
	var peers, reached []netip.Addr
	if p.opt.Reached != nil {
		reached = p.opt.Reached()
	}
	if p.opt.Linked != nil {
		peers = p.opt.Linked()
	}
	user, started := p.userSettings(), p.managed.snapshot().userAtStart
	return cmp.Or(conf.BlockingSetting(user, started, p.opt.ReplTLS, peers), conf.UnheardAddress(user, started, reached))
}

const retainedWALSQL = `SELECT slot_name, (CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_flush_lsn() END - restart_lsn)::bigint
	FROM pg_replication_slots s WHERE NOT active AND NOT temporary AND wal_status <> 'lost'
	AND NOT (pg_is_in_recovery() AND to_jsonb(s)->>'synced' IS NOT DISTINCT FROM 'true') ORDER BY restart_lsn;
SELECT count(*) * pg_size_bytes(current_setting('wal_segment_size')) FROM pg_ls_archive_statusdir(), pg_stat_archiver
	WHERE name LIKE '%.ready' AND NOT pg_is_in_recovery() AND current_setting('archive_mode') <> 'off' AND coalesce(last_archived_time, '-infinity') < now() - interval '30 s'
	HAVING min(modification) < now() - interval '30 s'`

// RetainedWALReason names the inactive slot or failing archiver that prevents WAL removal and will fill the disk, or
// returns "". It ignores the members' slots (see EnsureSlots) and synchronized slots, which the primary reports.
func (p *Postgres) RetainedWALReason(ctx context.Context) (string, error) {
	out, err := p.queryPeriodic(ctx, forMonitoring, splitScript(retainedWALSQL)...)
	if err != nil {
		return "", fmt.Errorf("check for retained wal: %w", err)
	}
	free := uint64(math.MaxUint64)
	if slices.ContainsFunc(out[0], func(r row) bool { return !cluster.IsSlotName(r[0]) }) {
		if space, err := p.Space(); err == nil && space.Known {
			free = space.Free
		}
	}
	return explainRetainedWAL(out, free), nil
}

func explainRetainedWAL(out [][]row, free uint64) string {
	excessive := func(bytes uint64) bool {
		return bytes >= slots.RetainedWALHigh || bytes >= slots.RetainedWALLow && bytes > free/10
	}
	for _, r := range out[0] {
		if kept := parseUint(r[1]); !cluster.IsSlotName(r[0]) && excessive(kept) {
			return fmt.Sprintf("%d MB of WAL are retained for the inactive replication slot %s: start its consumer, or SELECT pg_catalog.pg_drop_replication_slot(%s)",
				kept>>20, r[0], conf.QuoteLiteral(r[0]))
		}
	}
	for _, r := range out[1] {
		if kept := parseUint(r[0]); kept >= slots.RetainedWALLow {
			return fmt.Sprintf("%d MB of WAL are waiting to be archived: fix archive_command, or set it to /bin/true if no archive is needed",
				kept>>20)
		}
	}
	return ""
}

const connectionsSQL = `SELECT sum(count(*)) OVER (), most, usename, coalesce(host(client_addr), 'a unix socket'), count(*), count(*) FILTER (WHERE state LIKE 'idle%'),
	application_name, format('usename = %L AND application_name = %L', usename, application_name), current_setting('max_connections')
	FROM pg_stat_activity, (SELECT current_setting('max_connections')::int - current_setting('superuser_reserved_connections')::int
		- coalesce(current_setting('reserved_connections', true), '0')::int AS most) x
	WHERE backend_type = 'client backend' GROUP BY most, usename, client_addr, application_name ORDER BY count(*) DESC LIMIT 1`

// ConnectionExhaustion reports that ordinary roles cannot connect, because all connection slots are taken or a lock
// blocks every login, and who is responsible. Both strings are empty if they can connect.
func (p *Postgres) ConnectionExhaustion(ctx context.Context) (full, holder string, err error) {
	if full, holder, err = p.loginsBlockedByLock(ctx); full != "" || err != nil {
		return full, holder, err
	}
	out, err := p.queryPeriodic(ctx, forMonitoring, connectionsSQL)
	if err != nil {
		return "", "", fmt.Errorf("count connections: %w", err)
	}
	if len(out[0]) == 0 || parseUint(out[0][0][0]) < parseUint(out[0][0][1]) {
		return "", "", nil
	}
	r := out[0][0]
	remedy := fmt.Sprintf("`pgquorum psql` can still connect. To see them: SELECT pid, client_addr, state, state_change, query FROM pg_stat_activity WHERE %s; "+
		"to terminate the idle ones: SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE %[1]s AND state LIKE 'idle%%'; then give their pool a limit", r[7])
	if parseUint(r[0]) >= parseUint(r[8]) {
		remedy = "Superusers have also taken the reserved connections, so no client can connect. Restart that application, with a smaller pool and a role that is not a superuser"
	}
	full = fmt.Sprintf("all %s connections that max_connections leaves to ordinary users are taken", r[1])
	if r[2] == "" {
		return full, fmt.Sprintf("most connections, %s, come from %s and have not logged in. If that is not one of your applications, close the port to it", r[4], r[3]), nil
	}
	return full, fmt.Sprintf("most connections, %s, are those of %s from %s with application_name %q, and %s of them are idle. %s", r[4], r[2], r[3], r[6], r[5], remedy), nil
}

// loginLockSQL finds a session that holds or awaits an ACCESS EXCLUSIVE lock on a catalog that every login reads:
// pg_authid, pg_auth_members, pg_database or pg_db_role_setting. Any role can queue for one, and all logins queue
// behind it. The name of its role cannot be read meanwhile.
const loginLockSQL = `SELECT pid, coalesce(host(client_addr), 'a unix socket'), relation::regclass FROM pg_lock_status() JOIN pg_stat_get_activity(NULL) USING (pid)
	WHERE database = 0 AND relation IN (1260, 1261, 1262, 2964) AND mode = 'AccessExclusiveLock' AND xact_start < now() - interval '3 s'
	ORDER BY xact_start LIMIT 1`

// loginsBlockedByLock reports a catalog lock that blocks every login, and its holder.
func (p *Postgres) loginsBlockedByLock(ctx context.Context) (blocked, holder string, err error) {
	out, err := p.queryPeriodic(ctx, forMonitoring, loginLockSQL)
	for _, r := range lastResult(out) {
		blocked = "nobody can log in: a session locks " + r[2] + ", or is waiting for that lock"
		holder = fmt.Sprintf("it is process %s, from %s. To terminate it, run this on the primary's host: docker exec -u postgres CONTAINER sh -c 'kill %[1]s'", r[0], r[1])
	}
	return blocked, holder, err
}
