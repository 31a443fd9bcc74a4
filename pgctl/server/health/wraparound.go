// SPDX-License-Identifier: Apache-2.0

package health

import (
	"fmt"
	"math"
	"strings"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgformat/conf"
)

// Wraparound finds transaction and multixact IDs that VACUUM does not get to freeze, long before Postgres refuses new ones.
//
// It has a row for each kind of ID, the more urgent one first. Like Postgres, it ignores a database whose DROP was interrupted.
// Only for a database that is overdue for a VACUUM does it look for the oldest ID that is still in use, in any database: each has
// the shared catalogs. A holder counts if it is overdue too, or has been open for too long, because its locks stop VACUUM as well,
// and its multixacts cannot be seen.
var Wraparound = Check{
	Code: "wraparound", Severity: cluster.SeverityWarning, OnPrimary: true,
	SQL: `WITH d AS (SELECT datname, age(datfrozenxid) AS xids, mxid_age(datminmxid) AS multixacts FROM pg_database WHERE datconnlimit <> -2),
	oldest AS ((SELECT 'transaction' AS kind, xids AS age, current_setting('autovacuum_freeze_max_age')::int AS due, datname FROM d ORDER BY 2 DESC LIMIT 1)
		UNION ALL (SELECT 'multixact', multixacts, current_setting('autovacuum_multixact_freeze_max_age')::int, datname FROM d ORDER BY 2 DESC LIMIT 1))
	SELECT oldest.*, current_setting('server_version_num'), current_setting('autovacuum')::bool AND current_setting('track_counts')::bool,
		h.holder, h.age, h.id, h.name, h.place
	FROM oldest LEFT JOIN LATERAL (SELECT * FROM (
		SELECT 'prepared' AS holder, age(transaction) AS age, gid AS id, owner::text AS name, database::text AS place, prepared < now() - interval '1 min' AS stays, false AS slot
			FROM pg_prepared_xacts
		UNION ALL SELECT CASE WHEN backend_type = 'walsender' AND datid IS NULL THEN 'feedback' ELSE 'session' END, greatest(age(backend_xid), age(backend_xmin)),
			pid::text, CASE WHEN datid IS NULL THEN application_name ELSE usename END, coalesce(host(client_addr), 'a unix socket'), xact_start < now() - interval '1 h', false
			FROM pg_stat_activity WHERE backend_type <> 'autovacuum worker' AND leader_pid IS NULL AND pid <> pg_backend_pid() AND pid NOT IN (SELECT pid FROM pg_stat_progress_vacuum)
		UNION ALL SELECT CASE WHEN slot_type = 'physical' AND active THEN 'feedback' ELSE 'slot' END, greatest(age(xmin), age(catalog_xmin)),
			slot_name, application_name, coalesce(host(client_addr), 'a unix socket'), false, true
			FROM pg_replication_slots LEFT JOIN pg_stat_activity ON pid = active_pid
		) x WHERE oldest.age > oldest.due AND x.age IS NOT NULL AND (stays OR x.age > current_setting('autovacuum_freeze_max_age')::int) AND (oldest.kind = 'transaction' OR NOT slot)
		ORDER BY x.age DESC LIMIT 1) h ON true
	ORDER BY (oldest.age::float8 - due) / (2147483647 - due) DESC`,
	Judge: func(_ Server, row []string) cluster.Problem { return readOldestID(row).judge() },
	Measure: func(f *Figures, row []string) {
		o := readOldestID(row)
		if o.kind == multixactKind {
			f.MultixactIDAge = o.age
		} else {
			f.TransactionIDAge = o.age
		}
	},
}

const multixactKind = "multixact"

// oldestID is the oldest ID of one kind that may not be frozen.
type oldestID struct {
	kind       string
	age        uint64
	due        uint64 // the age at which Postgres forces a VACUUM
	datname    string
	version    uint64 // of Postgres
	autovacuum bool
	holder     holder
}

// holder keeps VACUUM from freezing. The zero value means that none was found.
type holder struct {
	kind, age string
	id        string // a prepared transaction's identifier, a PID or a slot's name
	name      string // of its role, or of the standby
	place     string // a prepared transaction's database, or else the client's address
}

func readOldestID(row []string) oldestID {
	return oldestID{
		kind: row[0], age: number(row[1]), due: number(row[2]), datname: row[3], version: number(row[4]), autovacuum: row[5] == "t",
		holder: holder{kind: row[6], age: row[7], id: row[8], name: row[9], place: row[10]},
	}
}

// stopAge is the age at which Postgres assigns no more IDs.
func (o oldestID) stopAge() uint64 {
	switch {
	case o.version >= 140000:
		return math.MaxInt32 - 3_000_000
	case o.kind == multixactKind:
		return math.MaxInt32 - 100
	}
	return math.MaxInt32 - 1_000_000
}

// judge measures by the IDs between a forced VACUUM and the stop, because any age up to the former is the user's choice.
func (o oldestID) judge() cluster.Problem {
	stop := o.stopAge()
	margin := stop - o.due
	if o.age < o.due+margin/4 {
		return cluster.Problem{}
	}
	cause, detail, remedy := o.cause()
	p := cluster.Problem{Detail: fmt.Sprintf("the oldest are in the database %q, at an age of %d", o.datname, o.age) + detail, Remedy: remedy}
	if o.age >= stop {
		p.Severity, p.Summary = cluster.SeverityCritical, fmt.Sprintf("Postgres refuses writes that need a new %s ID, to avoid a wraparound%s", o.kind, cause)
		return p
	}
	if o.age >= o.due+margin/2 {
		p.Severity = cluster.SeverityError
	}
	p.Summary = fmt.Sprintf("%d million %s IDs are left until Postgres refuses writes%s", (stop-o.age)/1e6, o.kind, cause)
	return p
}

// cause returns the ends of the summary and of the detail, and the remedy. Only the detail has names, which may be private.
func (o oldestID) cause() (cause, detail, remedy string) {
	const vacuum = "run VACUUM in that database as a superuser (docs/guides/troubleshooting.md#transaction-ids-run-out)"
	h := o.holder
	held := ". The age " + h.age + " is held by "
	switch {
	case h.kind == "prepared":
		return ", and a prepared transaction holds VACUUM back",
			held + fmt.Sprintf("a transaction that %s has prepared in the database %q. To undo it there: ROLLBACK PREPARED %s", h.name, h.place, conf.QuoteLiteral(h.id)),
			"Commit it or roll it back, and then " + vacuum
	case h.kind == "session":
		return ", and a long transaction holds VACUUM back",
			held + fmt.Sprintf("process %s of %s from %s. To terminate it: SELECT pg_terminate_backend(%[1]s)", h.id, h.name, h.place),
			"End it, and then " + vacuum
	case h.kind == "feedback":
		// A member's slot is pgq_ and its incarnation, the random id of its volume, which its application_name has too.
		name, _, _ := strings.Cut(h.name, "."+strings.TrimPrefix(h.id, "pgq_")+".") // a member's name goes on with its incarnation
		return ", and a standby's feedback holds VACUUM back", held + fmt.Sprintf("the standby %q at %s", name, h.place),
			"End the oldest transaction on that standby, or drop its unused replication slots, and then " + vacuum
	case h.kind == "slot" && cluster.IsSlotName(h.id):
		return ", and an absent standby's feedback holds VACUUM back", held + "the replication slot " + h.id,
			"Start the absent node or replace it, and then " + vacuum
	case h.kind == "slot":
		return ", and a replication slot holds VACUUM back",
			held + fmt.Sprintf("the replication slot %s. To drop it: SELECT pg_catalog.pg_drop_replication_slot(%s)", h.id, conf.QuoteLiteral(h.id)),
			"Let its consumer catch up or drop it, and then " + vacuum
	case !o.autovacuum:
		return ", and autovacuum is off", "", "Turn autovacuum and track_counts on, and " + vacuum
	}
	return "", "", "Autovacuum is too slow or fails, so " + vacuum
}
