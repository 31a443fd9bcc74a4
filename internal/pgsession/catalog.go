// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"bytes"
	"cmp"
	"encoding/hex"
	"errors"
	"regexp"
	"slices"
	"strings"
	"sync"
)

// catalogSettingsSQL shields catalogSQL from the client's settings, until their transaction ends.
const catalogSettingsSQL = `SELECT pg_catalog.set_config('search_path', 'pg_catalog, pg_temp', true), pg_catalog.set_config('jit', 'off', true),
	pg_catalog.set_config('statement_timeout', '4s', true), pg_catalog.set_config('lock_timeout', '500ms', true)`

// versionCTE computes a version that changes with any routine, and with what depends on it.
const versionCTE = `WITH used AS (SELECT refobjid,
	bool_and(classid = 'pg_trigger'::regclass AND (SELECT tgtype & 67 = 1 FROM pg_trigger t WHERE t.oid = objid)) AS after_row
	FROM pg_depend WHERE refclassid = 'pg_proc'::regclass AND refobjid >= 16384 AND deptype = 'n' GROUP BY 1),
storage AS (SELECT 'remote' AS kind FROM pg_foreign_data_wrapper WHERE fdwname <> 'file_fdw' AND fdwhandler <> 0 AND EXISTS (SELECT FROM pg_foreign_table)
	UNION ALL SELECT 'remote' FROM pg_extension WHERE extname = 'citus'
	UNION ALL (SELECT 'intercepted' FROM pg_trigger WHERE tgtype & 5 = 5 AND tgtype & 66 <> 0
		UNION ALL SELECT 'intercepted' FROM pg_rewrite WHERE ev_type = '3' LIMIT 1)
	UNION ALL (SELECT 'unlogged' FROM pg_class WHERE relpersistence = 'u' LIMIT 1)),
builtin AS (SELECT ':funcid (' || string_agg(oid::text, '|') || ') ' AS calls FROM pg_proc WHERE proname = ANY (string_to_array(:builtin, ' ')::name[])),
expression AS (SELECT * FROM (SELECT adrelid, adbin FROM pg_attrdef UNION ALL SELECT conrelid, conbin FROM pg_constraint
	UNION ALL SELECT polrelid, polqual FROM pg_policy UNION ALL SELECT polrelid, polwithcheck FROM pg_policy
	UNION ALL SELECT 0, typdefaultbin FROM pg_type) e (relation, tree) WHERE tree::text ~ (TABLE builtin)),
condition AS (SELECT oid, tgname, tgqual FROM pg_trigger WHERE tgqual::text ~ (TABLE builtin)),
version AS (SELECT concat(count(*), '.', sum(hashtextextended(v, 0))) AS v FROM (
	SELECT concat(oid, ' ', xmin) FROM pg_proc WHERE oid >= 16384 UNION ALL SELECT concat(oid, ' ', xmin) FROM pg_rewrite WHERE oid >= 16384
	UNION ALL SELECT tree::text FROM expression UNION ALL SELECT tgqual::text FROM condition UNION ALL SELECT used::text FROM used
	UNION ALL SELECT kind FROM storage) o (v))`

// catalogSQL returns the version of a database's routines and, unless that is :known, their code in parts that fit into a
// buffer. Views and expressions that call a built-in function which leaves state count as routines. A routine is implicit
// if it can run without its name before a parenthesis, as in a trigger, in a view, or as a computed field of a row.
// Tables whose rows are not in the WAL count as an implicit routine in the language "remote" or "unlogged", and those
// with a trigger or rule that can drop an inserted row as "intercepted".
const catalogSQL = versionCTE + `,
code (name, language, volatility, extension, implicit, body) AS (
	SELECT proname, lanname, provolatile::text, extname,
		CASE WHEN extname IS NULL AND pronargs - pronargdefaults <= 1 AND EXISTS (SELECT FROM pg_type t WHERE t.oid = proargtypes[0] AND typtype = 'c') THEN 't'
			WHEN p.oid IN (SELECT refobjid FROM used WHERE after_row) THEN 'after row' WHEN p.oid IN (SELECT refobjid FROM used) THEN 't' END,
		CASE WHEN prosrc = '' THEN pg_get_functiondef(p.oid) ELSE prosrc END || coalesce(chr(10) || ';' || pg_get_expr(proargdefaults, 0), '')
	FROM pg_proc p JOIN pg_language l ON l.oid = prolang
	LEFT JOIN (pg_depend JOIN pg_extension e ON e.oid = refobjid) ON classid = 'pg_proc'::regclass AND objid = p.oid AND deptype = 'e'
	WHERE p.oid >= 16384 AND prokind <> 'a' AND prorettype NOT IN ('internal'::regtype, 'language_handler'::regtype)
	UNION ALL SELECT ev_class::regclass::name, 'sql', 'v', NULL, 't', pg_get_ruledef(oid) FROM pg_rewrite WHERE oid >= 16384 AND ev_action::text ~ ((TABLE builtin) || '|NOTIFY')
	UNION ALL SELECT 'a table', kind::name, 'v', NULL, 't', '' FROM storage
	UNION ALL SELECT concat('an expression of ', coalesce(nullif(relation, 0)::regclass::text, 'a domain'))::name, 'sql', 'v', NULL, 't',
		pg_get_expr(tree, relation) FROM expression
	UNION ALL SELECT tgname, 'sql', 'v', NULL, 't', pg_get_triggerdef(oid) FROM condition)
SELECT 'version', v, NULL, NULL, NULL, CASE WHEN (SELECT reset_val = 'error' FROM pg_show_all_settings() WHERE name = 'client_min_messages')
	OR EXISTS (SELECT FROM pg_db_role_setting WHERE setconfig::text ILIKE '%client_min_messages=error%') THEN 't' END, NULL FROM version
UNION ALL SELECT CASE at WHEN 1 THEN 'routine' ELSE 'more' END, regexp_replace(name::text, '[^ -~]', '?', 'g'), language::text, volatility,
	extension::text, implicit, encode(substring(bytes FROM at FOR 8000), 'hex')
FROM code, convert_to(body || ' ', getdatabaseencoding()) bytes, generate_series(1, length(bytes), 8000) at WHERE (TABLE version) <> :known`

// Catalog is what the routines of a database may do to a session (PROTOCOL 16.25). It is never modified, so sessions share it.
type Catalog struct {
	version    string
	byName     map[nameHash]*routineEffects // including those of the routines that they call
	volatile   map[nameHash]bool
	implicit   routineEffects // what any statement may do
	noWarnings bool           // a default of client_min_messages may hide them
}

// routine is a function or procedure, as catalogSQL describes it.
type routine struct {
	name, language, volatility, extension string // the name has ? for what is not ASCII: clients differ in their encodings
	implicit                              bool
	afterRow                              bool // it is implicit only as such a trigger, so its transaction has an XID
	body                                  []byte
}

// statefulNamePattern matches how extensions name compiled functions that keep state, such as set_user and dblink_connect.
var statefulNamePattern = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`(^|_)(set|connect|init|login)(_|$)|^pgv_`) })

// effects returns what a routine may do by itself.
func (r *routine) effects() routineEffects {
	e, compiled := routineEffects{culprit: r.name}, r.language == "c" || r.language == "internal"
	switch {
	case r.extension == "pgquorum":
		if slices.Contains(commandFunctions(), r.name) {
			e.hazards = runsCommand
		}
	case r.language == "remote":
	case r.language == "unlogged":
		e.hazards = writesUnlogged
	case r.language == "intercepted":
		e.hazards = altersInserts
	case compiled:
		if r.extension == "pg_trgm" && r.name == "set_limit" { // it changes an ordinary setting
			e.hazards = leavesState
		} else if r.volatility == "v" && (r.extension == "" || !r.implicit && statefulNamePattern().MatchString(r.name)) {
			e.hazards = leavesUnlisted
		}
	case r.language == "sql", r.language == "plpgsql":
		e.readBody(string(r.body), 0)
	default:
		e.readOpaque(string(r.body))
	}
	if e.has(computesQuery) && r.extension == "" { // extensions such as PostGIS compute only the names of tables
		e.hazards |= leavesState
	}
	if r.volatility != "v" && (r.extension == "" || !compiled && r.volatility == "s") {
		e.hazards |= hidesWrite
	}
	if mayHideWarnings(r.body) {
		e.hazards |= hidesWarnings
	}
	e.hazards |= r.commitHazards()
	return e
}

// commitHazards returns what limits the tracing of a transaction that runs the routine (PROTOCOL 17.7, 17.9).
func (r *routine) commitHazards() (h hazard) {
	if r.language == "remote" || r.language == "plproxy" || r.extension == "dblink" && r.name != "dblink_fdw_validator" {
		h |= writesRemotely
	}
	if hasWord(borrow(r.body), "notify") {
		h |= actsWithoutXID
	}
	if hasWord(borrow(r.body), "current_query", "statement_timestamp") {
		h |= seesProtocol
	}
	return h
}

// catalogReader builds a Catalog from the responses to its query. It keeps the code of one routine at a time.
type catalogReader struct {
	known    *Catalog // may be nil
	catalog  Catalog
	current  *routine
	callers  map[nameHash][]nameHash
	implicit []implicitRoutine
	err      error
	done     func(*Catalog, error) // see RefreshCatalog
}

type implicitRoutine struct {
	name     nameHash
	afterRow bool
}

func newCatalogReader(known *Catalog) *catalogReader {
	builtin := map[nameHash]*routineEffects{hashName("pg_notify"): {hazards: actsWithoutXID}}
	return &catalogReader{known: known, catalog: Catalog{byName: builtin, volatile: map[nameHash]bool{}}, callers: map[nameHash][]nameHash{}}
}

// query fills in the placeholders of sql.
func (cr *catalogReader) query(sql string) string {
	builtin := "set_config pg_notify"
	for word := range pinningWords {
		builtin += " " + word
	}
	return strings.NewReplacer(":builtin", quoteLiteral(builtin), ":known", quoteLiteral(cmp.Or(cr.known, &Catalog{}).version)).Replace(sql)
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
	if cr.current = nil; r == nil {
		return
	}
	name := hashName(r.name)
	if cr.catalog.byName[name] == nil {
		cr.catalog.byName[name] = &routineEffects{}
	}
	cr.catalog.byName[name].merge(r.effects())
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
	case cr.known != nil && cr.known.version == c.version:
		c = *cr.known
		c.noWarnings = cr.catalog.noWarnings
		return &c, nil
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
		if r.afterRow {
			e.hazards &^= actsWithoutXID
		}
		c.implicit.merge(e)
	}
	return &c, nil
}

// ReadCatalog reads the catalog on a server that no client uses yet. known is an earlier result, or nil.
func ReadCatalog(b *Server, known *Catalog) (*Catalog, error) {
	cr := newCatalogReader(known)
	if known != nil { // clients are waiting, and a new backend plans this query much faster
		x, err := runOwn(b, encodeQuery(catalogSettingsSQL+"; "+cr.query(versionCTE)+" TABLE version"), 1)
		if err != nil {
			return nil, err
		}
		if len(x.rows) == 2 && slices.Equal(x.rows[1], []string{known.version}) {
			return known, nil
		}
	}
	x := exchange{readies: 1, catalog: cr}
	if err := x.run(b, encodeQuery(catalogSettingsSQL+"; "+cr.query(catalogSQL))); err != nil {
		return nil, err
	}
	return cr.finish()
}

// RefreshCatalog returns the messages that read the catalog on the session's own connection, or nil unless that is idle.
// TrackBackend calls done with the result.
func (s *Session) RefreshCatalog(known *Catalog, done func(*Catalog, error)) []byte {
	if !s.Idle() {
		return nil
	}
	cr := newCatalogReader(known)
	cr.done, s.own = done, exchange{readies: ownReadies, catalog: cr}
	return slices.Concat(encodeRun(ownStatement, catalogSettingsSQL, nil, nil), closeOwn, encodeOwn(cr.query(catalogSQL), nil, nil))
}
