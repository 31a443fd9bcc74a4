// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"regexp"
	"slices"
	"strings"
	"sync"
)

// A transaction that is lost with its server is rolled back, but not all of its work need be: it may have written
// through dblink, run a program or dropped a slot. A retry would do that twice. So work is resent, or reported as
// rolled back, only if all that it can have run is known to be transactional (PROTOCOL 16.27). This file lists what is
// known. All else "acts outside", and its client gets 08007. The "catalog" is the gateway's summary of a database's
// functions (routines).

var (
	// harmlessExtensions change no data outside their transaction. Their compiled functions keep nothing in a session.
	harmlessExtensions = strings.Fields(`
		amcheck autoinc bloom btree_gin btree_gist citext cube dict_int dict_xsyn earthdistance file_fdw fuzzystrmatch hstore
		insert_username intagg intarray isn lo ltree moddatetime pageinspect pg_buffercache pg_freespacemap pg_prewarm
		pg_stat_statements pg_trgm pg_visibility pg_walinspect pgcrypto pgrowlocks pgstattuple plpgsql refint seg sslinfo
		tablefunc tsm_system_rows tsm_system_time unaccent uuid-ossp xml2
		address_standardizer postgis postgis_raster postgis_sfcgal postgis_tiger_geocoder postgis_topology pgrouting
		pg_search pg_textsearch rum vector vectorscale timescaledb timescaledb_toolkit
		pg_cron pg_ivm pg_partman pg_repack pg_uuidv7 pgaudit pg_qualstats pg_stat_kcache pg_stat_monitor pg_wait_sampling`)
	// statelessExtensions reach other servers, but keep nothing in a session that pinningWords would miss.
	statelessExtensions = []string{"citus", "citus_columnar", "dblink", "pg_net", "postgres_fdw"}
	// lastingBuiltins are Postgres' own functions whose effect outlasts a rollback, and which do harm if they run twice.
	lastingBuiltins = strings.Fields(`
		lo_export pg_cancel_backend pg_terminate_backend pg_create_restore_point
		pg_create_logical_replication_slot pg_create_physical_replication_slot pg_drop_replication_slot
		pg_copy_logical_replication_slot pg_copy_physical_replication_slot pg_replication_slot_advance
		pg_logical_slot_get_changes pg_logical_slot_get_binary_changes pg_replication_origin_advance`)
)

var lastingByHash = sync.OnceValue(func() map[nameHash]string {
	all := map[nameHash]string{}
	for _, name := range lastingBuiltins {
		all[hashName(name)] = name
	}
	return all
})

func (r *routine) compiled() bool { return r.language == "c" || r.language == "internal" }
func (r *routine) readable() bool { return r.language == "sql" || r.language == "plpgsql" }
func (r *routine) harmless() bool {
	return r.extension == "pgquorum" || slices.Contains(harmlessExtensions, r.extension) // for the former, see runsCommand
}

// transactional reports whether a rollback is known to undo all that a routine does by itself.
//
// "unlogged", "intercepted" and "deferred" are no languages: the catalog lists kinds of tables as routines under these
// names. The volatility is provolatile: v for volatile, i for immutable.
func (r *routine) transactional() bool {
	switch {
	case r.harmless(), r.language == "unlogged", r.language == "intercepted", r.language == "deferred":
		return true
	case r.readable():
		return !textActsOutside(borrow(r.body))
	case r.language == "internal": // another name for a built-in function
		return r.volatility != "v"
	}
	return r.language == "c" && r.volatility == "i" // Postgres itself calls these as often as it likes
}

// mayKeepState reports whether a compiled routine may keep something in its session, as set_user does. An extension's triggers,
// operators and views are taken not to: every session of their database would end.
//
// An implicit routine is one that can run without being named, as a trigger does.
func (r *routine) mayKeepState() bool {
	known := r.harmless() || slices.Contains(statelessExtensions, r.extension)
	return r.volatility == "v" && !known && (r.extension == "" || !r.implicit)
}

const emitMessage = "pg_logical_emit_message"

// outsidePattern matches COPY with a program or to a file, DO with a language, and a logical message. Its groups capture what
// makes the latter two harmless.
var outsidePattern = sync.OnceValue(func() *regexp.Regexp {
	const literal = `\s*(?:e?'|\$\w*\$|%)`
	return regexp.MustCompile(`(?is)\bcopy\b[^;]*\b(?:program|to)` + literal +
		`|\bdo(?:\s+|` + literal + `.*['$]\s*)language\s+['"]*(plpgsql\b)?` +
		`|\b` + emitMessage + `"?\s*\(\s*(true\s*,)?`)
})

// textActsOutside reports whether SQL may act outside its transaction in a way that the names of its calls do not show.
func textActsOutside(sql string) bool {
	return hasWord(sql, "copy", "language", emitMessage) &&
		slices.ContainsFunc(outsidePattern().FindAllStringSubmatch(sql, -1), func(found []string) bool { return found[1]+found[2] == "" })
}

const msgActedOutside = "the server has restarted, changed or become unreachable, and this transaction may have run code " +
	"that no rollback undoes: check its effect before you retry it"

// runsStatements reports whether an unanswered batch executes more than BEGIN, ROLLBACK and resets.
func (s *Session) runsStatements() bool {
	return slices.ContainsFunc(s.batches, func(bt *batch) bool { return doesWork(bt.effects) })
}

// hasOpenWork reports whether statements have run, or may be running, in a transaction that the client has not seen end.
//
// s.begin is set while a transaction has had nothing but its BEGIN answered.
func (s *Session) hasOpenWork() bool {
	return (s.txStatus != txIdle && s.begin == nil) || s.runsStatements()
}

// RollbackNeedsCatalog reports whether ServerLost would rely on a rollback, which a newer catalog could forbid.
func (s *Session) RollbackNeedsCatalog() bool {
	return s.hasOpenWork() && !s.InDoubt() && !s.routines.has(actsOutside)
}

// MissCatalog records, before ServerLost, that nothing is known of the database's code.
func (s *Session) MissCatalog() { s.routines.missed = true }

// judgeLostWork decides whether the work that was lost with a server may have had a lasting effect.
func (s *Session) judgeLostWork() {
	u := &s.routines
	u.lasting, u.missed = s.hasOpenWork() && (u.has(actsOutside) || u.missed), false
}

// lostWorkError is serverLostError for that work.
//
// certain means that the transaction was rolled back, and crashed that the statement may have crashed the server.
func (s *Session) lostWorkError(severity string, certain, crashed bool) []byte {
	if !certain || !s.routines.lasting {
		return serverLostError(severity, certain, crashed)
	}
	if crashed {
		return encodeError(severity, "08007", msgActedOutside+msgMayHaveCrashed)
	}
	return encodeError(severity, "08007", msgActedOutside)
}
