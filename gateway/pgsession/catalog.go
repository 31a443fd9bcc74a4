// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/pgquorum/pgquorum/pgformat/conf"
)

// The text of a statement does not show what the functions, procedures and triggers that it runs will do. One may leave
// a setting in the session, which the next server would lack, or act where no rollback undoes it. A "catalog" has the
// answer for all such "routines" of one database:
//
//  1. A query returns the code of every routine that is not built in. A cheaper one tells whether that has changed.
//  2. Each routine's code is reduced to its "hazards": flags for what it may do.
//  3. The hazards are passed on to its callers, until nothing changes.
//  4. Those of "implicit" routines, which can run without being named, count for every statement.
//
// In the SQL, OIDs from 16384 on are the user's. The bits of tgtype are 1 for ROW, 2 BEFORE, 4 INSERT and 64 INSTEAD
// OF. An ev_type of 1 is a rule on SELECT, and 3 one on INSERT. A "pinned" session is one that cannot be resumed on
// another server.

// catalogSettingsSQL shields the queries below from a client's settings, until their transaction ends.
func catalogSettingsSQL(timeout time.Duration) string {
	return `SELECT pg_catalog.set_config('search_path', 'pg_catalog, pg_temp', true), pg_catalog.set_config('jit', 'off', true),
	pg_catalog.set_config('statement_timeout', '` + strconv.FormatInt(timeout.Milliseconds(), 10) + `', true), pg_catalog.set_config('lock_timeout', '500ms', true); `
}

// awaitedTimeout limits a query of the catalog that somebody waits for.
const awaitedTimeout = 4 * time.Second

// versionCTE computes a version that changes with any routine or expression, and with what depends on it. It takes row versions
// instead of code, and leaves out the expressions of temporary tables, whose sessions are pinned. A view's rule that does nothing,
// as PostGIS has, leaves no commit to be answered.
const versionCTE = `WITH used AS (SELECT refobjid,
	bool_and(classid = 'pg_trigger'::regclass AND (SELECT tgtype & 67 = 1 FROM pg_trigger t WHERE t.oid = objid)) AS after_row
	FROM pg_depend WHERE refclassid = 'pg_proc'::regclass AND refobjid >= 16384 AND deptype = 'n'
		AND classid NOT IN ('pg_language'::regclass, 'pg_foreign_data_wrapper'::regclass) GROUP BY 1),
transient AS (SELECT oid, relpersistence FROM pg_class WHERE relpersistence <> 'p'),
storage (kind, name) AS (SELECT 'remote', fdwname::text FROM pg_foreign_data_wrapper w WHERE fdwhandler <> 0 AND EXISTS (
		SELECT FROM pg_foreign_server s JOIN pg_foreign_table ON ftserver = s.oid
		WHERE srvfdw = w.oid AND (fdwname <> 'file_fdw' OR ftoptions::text LIKE '%program=%'))
	UNION ALL (SELECT 'intercepted', 'a table' FROM pg_trigger WHERE tgtype & 5 = 5 AND tgtype & 66 <> 0
		UNION ALL SELECT 'intercepted', 'a table' FROM pg_rewrite WHERE ev_type = '3'
			AND (ev_action::text ~ ':commandType [1-4] |NOTIFY' OR (SELECT relkind <> 'v' FROM pg_class c WHERE c.oid = ev_class)) LIMIT 1)
	UNION ALL (SELECT 'deferred', 'a table' FROM pg_trigger WHERE tgdeferrable AND NOT tgisinternal LIMIT 1)
	UNION ALL (SELECT 'unlogged', 'a table' FROM transient WHERE relpersistence = 'u' LIMIT 1)),
version AS (SELECT concat(count(*), '.', sum(hashtextextended(v, 0))) AS v FROM (
	SELECT concat(oid, ' ', xmin) FROM (
		SELECT oid, xmin, adrelid FROM pg_attrdef UNION ALL SELECT oid, xmin, conrelid FROM pg_constraint WHERE contype = 'c'
		UNION ALL SELECT oid, xmin, polrelid FROM pg_policy UNION ALL SELECT oid, xmin, 0 FROM pg_type WHERE typdefaultbin IS NOT NULL
		UNION ALL SELECT oid, xmin, tgrelid FROM pg_trigger WHERE tgqual IS NOT NULL OR tgnargs > 0
		UNION ALL SELECT oid, xmin, 0 FROM pg_proc UNION ALL SELECT oid, xmin, ev_class FROM pg_rewrite) r (oid, xmin, relation)
	WHERE oid >= 16384 AND relation NOT IN (SELECT oid FROM transient WHERE relpersistence = 't')
	UNION ALL SELECT used::text FROM used UNION ALL SELECT storage::text FROM storage) o (v))`

// versionRowSQL returns the version, and whether a default hides warnings.
const versionRowSQL = `
SELECT 'version', v, NULL, NULL, NULL, CASE WHEN current_setting('client_min_messages') = 'error'
	OR EXISTS (SELECT FROM pg_db_role_setting WHERE setconfig::text ILIKE '%client_min_messages=error%') THEN 't' END, NULL FROM version`

// CatalogStampSQL ends with a value that changes whenever the Catalog of its database may. Any role gets the same one.
func CatalogStampSQL() string {
	return catalogSettingsSQL(awaitedTimeout) + versionCTE + `
SELECT concat_ws(' ', v, extract(epoch FROM pg_conf_load_time()), (SELECT sum(hashtextextended(xmin::text, 0)) FROM pg_db_role_setting)) FROM version`
}

// catalogSQL returns the version of a database's routines and their code in parts that fit into a
// buffer. Rules, views and expressions that use one of watchedBuiltins count as routines. A routine is implicit
// if it can run without its name before a parenthesis, as in a trigger, in a view, or as a computed field of a row.
// Tables whose rows are not in the WAL count as an implicit routine in the language "remote" or "unlogged", those
// with a trigger or rule that can drop an inserted row as "intercepted", and those with a deferrable trigger as "deferred".
// Views of pg_stat_activity are common and rarely used by writes, so they count only where code has their names, which come first.
const catalogSQL = versionCTE + `,
builtin AS (SELECT ':funcid (' || string_agg(oid::text, '|') || ') ' AS calls FROM pg_proc WHERE proname = ANY (string_to_array(:builtin, ' ')::name[])),
activity AS (WITH RECURSIVE views (oid, relname) AS (SELECT oid, relname FROM pg_class WHERE oid = 'pg_stat_activity'::regclass
	UNION SELECT c.oid, c.relname FROM views v
	JOIN pg_depend d ON refclassid = 'pg_class'::regclass AND refobjid = v.oid AND classid = 'pg_rewrite'::regclass
	JOIN pg_rewrite r ON r.oid = objid AND ev_type = '1' JOIN pg_class c ON c.oid = ev_class WHERE c.relname ~ '^[A-Za-z0-9_]+$') TABLE views),
watched AS (SELECT (TABLE builtin) || '|:relid (' || string_agg(oid::text, '|') || ') ' AS uses FROM activity),
expression AS (SELECT * FROM (SELECT adrelid, adbin FROM pg_attrdef UNION ALL SELECT conrelid, conbin FROM pg_constraint
	UNION ALL SELECT polrelid, polqual FROM pg_policy UNION ALL SELECT polrelid, polwithcheck FROM pg_policy
	UNION ALL SELECT 0, typdefaultbin FROM pg_type) e (relation, tree) WHERE tree::text ~ (TABLE watched)),
condition AS (SELECT oid, tgname, tgqual FROM pg_trigger WHERE tgqual::text ~ (TABLE builtin) OR encode(tgargs, 'escape') ~* 'current_query|pg_stat_[a-z_]*activity'),
code (name, language, volatility, extension, implicit, body) AS (
	SELECT proname, lanname, provolatile::text, extname,
		CASE WHEN extname IS NULL AND pronargs - pronargdefaults <= 1 AND EXISTS (SELECT FROM pg_type t WHERE t.oid = proargtypes[0] AND typtype = 'c') THEN 't'
			WHEN p.oid IN (SELECT refobjid FROM used WHERE after_row) THEN 'after row' WHEN p.oid IN (SELECT refobjid FROM used) THEN 't' END,
		CASE WHEN prosrc = '' THEN pg_get_functiondef(p.oid) ELSE prosrc END || coalesce(chr(10) || ';' || pg_get_expr(proargdefaults, 0), '')
	FROM pg_proc p JOIN pg_language l ON l.oid = prolang
	LEFT JOIN (pg_depend JOIN pg_extension e ON e.oid = refobjid) ON classid = 'pg_proc'::regclass AND objid = p.oid AND deptype = 'e'
	WHERE p.oid >= 16384 AND prokind <> 'a' AND prorettype NOT IN ('internal'::regtype, 'language_handler'::regtype)
	UNION ALL SELECT ev_class::regclass::name, 'sql', 'v', NULL, 't', pg_get_ruledef(oid) FROM pg_rewrite
		WHERE oid >= 16384 AND ev_action::text || ev_qual::text ~ ('NOTIFY|' ||
			CASE WHEN ev_type = '1' AND ev_class IN (SELECT oid FROM activity) THEN (TABLE builtin) ELSE (TABLE watched) END)
	UNION ALL SELECT name::name, kind::name, 'v', NULL, 't', '' FROM storage
	UNION ALL SELECT concat('an expression of ', coalesce(nullif(relation, 0)::regclass::text, 'a domain'))::name, 'sql', 'v', NULL, 't',
		pg_get_expr(tree, relation) FROM expression
	UNION ALL SELECT tgname, 'sql', 'v', NULL, 't', pg_get_triggerdef(oid) FROM condition)` + versionRowSQL + `
UNION ALL SELECT 'activity', relname::text, NULL, NULL, NULL, NULL, NULL FROM activity
UNION ALL SELECT CASE at WHEN 1 THEN 'routine' ELSE 'more' END, regexp_replace(name::text, '[^ -~]', '?', 'g'), language::text, volatility,
	extension::text, implicit, encode(substring(bytes FROM at FOR 8000), 'hex')
FROM code, convert_to(body || ' ', getdatabaseencoding()) bytes, generate_series(1, length(bytes), 8000) at`

// Catalog is what the routines of a database may do to a session (PROTOCOL 16.25). It is never modified, so sessions share it.
type Catalog struct {
	version    string
	byName     map[nameHash]*routineEffects // including those of the routines that they call
	volatile   map[nameHash]bool
	implicit   routineEffects // what any statement may do
	activity   []string       // the views that show pg_stat_activity
	noWarnings bool           // a default of client_min_messages may hide them
}

// routine is a function or procedure, as catalogSQL describes it.
type routine struct {
	name, language, volatility, extension string // the name has ? for what is not ASCII: clients differ in their encodings
	implicit                              bool
	afterRow                              bool // it is implicit only as such a trigger, so its transaction has an XID
	body                                  []byte
}

// effects returns what a routine may do by itself.
//
// The hazards are declared in routinebody.go. leavesState is state that the gateway can find by querying the session,
// and leavesUnlisted is state that it cannot. runsUnseen is computed SQL, runsCommand a command of pgquorum, and
// readsText the reading of a statement's text, to which the gateway may have added. The culprit and the outsider are
// names for messages.
func (r *routine) effects() routineEffects {
	e, compiled := routineEffects{culprit: r.name, outsider: r.name}, r.compiled()
	switch {
	case r.extension == "pgquorum":
		if slices.Contains(commandFunctions(), r.name) {
			e.hazards = runsCommand
		}
	// These four are no languages: catalogSQL reports kinds of tables so. For foreign ones, see commitHazards.
	case r.language == "remote":
	case r.language == "unlogged":
		e.hazards = writesUnlogged
	case r.language == "intercepted":
		e.hazards = altersInserts
	case r.language == "deferred":
		e.hazards = defersTriggers
	case compiled:
		if r.extension == "pg_trgm" && r.name == "set_limit" { // it changes an ordinary setting
			e.hazards = leavesState
		} else if r.mayKeepState() {
			e.hazards = leavesUnlisted
		}
	case r.readable():
		e.readBody(string(r.body), 0)
	default:
		e.readOpaque(string(r.body))
	}
	if e.has(runsUnseen) && !r.harmless() { // known extensions such as PostGIS compute only the names of tables
		e.hazards |= leavesUnlisted
	}
	// A stable or immutable routine can still write, through a volatile one. Of an extension's, only those that are
	// stable and not compiled are suspected of that.
	if r.volatility != "v" && (r.extension == "" || (!compiled && r.volatility == "s")) {
		e.hazards |= hidesWrite
	}
	if mayHideWarnings(r.body) {
		e.hazards |= hidesWarnings
	}
	if r.mayReadAnything(e) {
		e.hazards |= readsText
	}
	level, _ := levelHazards(r.body)
	e.hazards |= r.commitHazards() | level
	return e
}

// commitHazards returns what makes it harder to tell from the WAL whether a transaction that runs the routine has had
// an effect (PROTOCOL 17.7, 17.9).
func (r *routine) commitHazards() (h hazard) {
	if !r.transactional() {
		h |= actsOutside
	}
	if hasWord(borrow(r.body), "notify") {
		h |= actsWithoutXID
	}
	if hasWord(borrow(r.body), "create") && hasWord(borrow(r.body), "trigger") {
		h |= createsTrigger
	}
	return h
}

// catalogReader builds a Catalog from the responses to its query. It keeps the code of one routine at a time.
type catalogReader struct {
	catalog  Catalog
	current  *routine
	callers  map[nameHash][]nameHash // for each name, the routines whose code may call it
	implicit []implicitRoutine
	err      error
}

type implicitRoutine struct {
	name     nameHash
	afterRow bool
}

// anyRoutine stands for whatever a computed query calls. No SQL has that name.
var anyRoutine = hashName("any routine")

func newCatalogReader() *catalogReader {
	builtin := map[nameHash]*routineEffects{hashName("pg_notify"): {hazards: actsWithoutXID}, anyRoutine: {}}
	for _, name := range lastingBuiltins {
		builtin[hashName(name)] = &routineEffects{hazards: actsOutside, outsider: name}
	}
	return &catalogReader{catalog: Catalog{byName: builtin, volatile: map[nameHash]bool{}}, callers: map[nameHash][]nameHash{}}
}

// watchedBuiltins are the functions that catalogSQL looks for in expressions.
func watchedBuiltins() string {
	names := append([]string{"set_config", "pg_notify", emitMessage}, lastingBuiltins...)
	for _, reader := range textReaders {
		names = append(names, reader.name)
	}
	return strings.Join(slices.AppendSeq(names, maps.Keys(pinningWords)), " ")
}

// track takes a response.
func (cr *catalogReader) track(m message) {
	if m.kind == 'E' {
		cr.err = &RefusedError{bytes.Clone(m.all)}
	}
	if m.kind != 'D' || cr.err != nil {
		return
	}
	switch r := decodeRow(m.body); {
	case len(r) != 7: // of catalogSettingsSQL
	case r[0] == "version":
		cr.catalog.version, cr.catalog.noWarnings = r[1], r[5] == "t"
	case r[0] == "activity":
		cr.catalog.activity = append(cr.catalog.activity, r[1])
	case r[0] == "routine":
		cr.endRoutine()
		cr.current = &routine{name: r[1], language: r[2], volatility: r[3], extension: r[4], implicit: r[5] != "", afterRow: r[5] == "after row"}
		fallthrough
	case cr.current != nil:
		cr.current.body, cr.err = hex.AppendDecode(cr.current.body, []byte(r[6]))
	}
}

func (cr *catalogReader) endRoutine() {
	r := cr.current
	cr.current = nil
	if r == nil {
		return
	}
	name := hashName(r.name)
	if cr.catalog.byName[name] == nil {
		cr.catalog.byName[name] = &routineEffects{}
	}
	e := r.effects()
	e.hazards |= cr.catalog.textHazards(borrow(r.body))
	cr.catalog.byName[name].merge(e)
	cr.catalog.byName[anyRoutine].merge(routineEffects{hazards: e.hazards & (actsOutside | readsText | lowersCommit | storesCommit), outsider: r.name})
	if e.has(computesQuery) && !r.harmless() {
		cr.callers[anyRoutine] = append(cr.callers[anyRoutine], name)
	}
	if r.volatility == "v" {
		cr.catalog.volatile[name] = true
	}
	if r.implicit || strings.ContainsFunc(r.name, func(c rune) bool { return !isLetter(byte(c)) && !isDigit(byte(c)) }) { // callScanner would not find such a name
		cr.implicit = append(cr.implicit, implicitRoutine{name, r.afterRow})
	}
	for _, callee := range callsIn(r.body) {
		cr.callers[callee] = append(cr.callers[callee], name)
	}
}

// finish passes the effects of each routine on to its callers.
func (cr *catalogReader) finish() (*Catalog, error) {
	cr.endRoutine()
	c := cr.catalog
	switch {
	case cr.err != nil:
		return nil, cr.err
	case c.version == "":
		return nil, errors.New("the server has returned no rows")
	}
	var pending []nameHash
	for name := range c.byName {
		pending = append(pending, name)
	}
	for ; len(pending) > 0; pending = pending[1:] {
		for _, caller := range cr.callers[pending[0]] {
			if c.byName[caller].merge(*c.byName[pending[0]]) {
				pending = append(pending, caller)
			}
		}
	}
	for _, r := range cr.implicit {
		e := *c.byName[r.name]
		if r.afterRow { // a row was written before it runs, so the transaction has an XID
			e.hazards &^= actsWithoutXID
		}
		c.implicit.merge(e)
	}
	return &c, nil
}

// ReadCatalog reads the catalog on a server that no client uses yet. known is an earlier result, or nil.
func ReadCatalog(b *Server, known *Catalog) (*Catalog, error) {
	return readCatalog(b, known, awaitedTimeout)
}

// ReadCatalogAside is ReadCatalog on a connection of its own, with the client's privileges. Its session may be running.
func (c *Client) ReadCatalogAside(ctx context.Context, raw net.Conn, known *Catalog, timeout time.Duration) (*Catalog, error) {
	// The twin has the client's credentials, and shares no state with its session.
	twin := c.twin()
	twin.startupMessage = slices.Concat(c.startupMessage[:len(c.startupMessage)-1], []byte("application_name\x00"+ownStatement+"\x00\x00"))
	binary.BigEndian.PutUint32(twin.startupMessage, uint32(len(twin.startupMessage)))
	b, err := twin.Reauthenticate(ctx, raw)
	if err != nil {
		return nil, err
	}
	defer func() { _, _ = b.Write(encode('X', nil)) }()
	catalog, err := readCatalog(b, known, timeout)
	if refused, ok := errors.AsType[*RefusedError](err); ok && refused.Code() == "42501" {
		return nil, fmt.Errorf("%w: %w", ErrCatalogHidden, err)
	}
	return catalog, err
}

// ErrCatalogHidden means that a role lacks the privileges for the catalog.
var ErrCatalogHidden = errors.New("the role may not read the system catalogs")

func readCatalog(b *Server, known *Catalog, timeout time.Duration) (*Catalog, error) {
	settings := catalogSettingsSQL(timeout)
	if known != nil {
		head, err := queryCatalog(b, settings+versionCTE+versionRowSQL)
		if err != nil {
			return nil, err
		}
		if head.version == known.version {
			same := *known
			same.noWarnings = head.noWarnings
			return &same, nil
		}
	}
	return queryCatalog(b, settings+strings.Replace(catalogSQL, ":builtin", conf.QuoteLiteral(watchedBuiltins()), 1))
}

func queryCatalog(b *Server, sql string) (*Catalog, error) {
	x := exchange{readies: 1, catalog: newCatalogReader()}
	if err := x.run(b, encodeQuery(sql)); err != nil {
		return nil, err
	}
	return x.catalog.finish()
}
