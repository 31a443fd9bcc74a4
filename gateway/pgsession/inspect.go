// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/pgformat/conf"
)

// The text of a session's statements gives only a guess of its state: a function may have changed a setting unseen, and
// a suspected temporary table may be gone. An "inspection" replaces that guess. It is one query of the gateway on the
// idle session, whose answer the client never sees. Settings and prepared statements from it can be made again on the
// next server. The rest are "holds", such as cursors and advisory locks. Any hold "pins" the session: it ends with its
// server. The exception is a switchover, which can move LISTEN and advisory locks (handover.go).

// inspectionSQL lists what a session has on its server (PROTOCOL 16.19). It calls functions instead of reading their
// views, which a backend would first have to load. Its operators are qualified, because search_path is the client's.
// 2615 is the OID of pg_namespace.
const inspectionSQL = `SELECT 'hold', '` + pinCursor + `', name FROM pg_catalog.pg_cursor() WHERE is_holdable
UNION ALL (SELECT 'hold', '` + pinLock + `', '' FROM pg_catalog.pg_lock_status()
	WHERE locktype OPERATOR(pg_catalog.=) 'advisory' AND pid OPERATOR(pg_catalog.=) pg_catalog.pg_backend_pid() LIMIT 1)
UNION ALL (SELECT 'hold', '` + pinTemporary + `', '' FROM pg_catalog.pg_depend
	WHERE refclassid OPERATOR(pg_catalog.=) '2615' AND refobjid OPERATOR(pg_catalog.=) pg_catalog.pg_my_temp_schema() LIMIT 1)
UNION ALL SELECT 'channel', c, pg_catalog.quote_ident(c) FROM pg_catalog.pg_listening_channels() c
UNION ALL SELECT 'statement', name, CASE WHEN from_sql THEN statement END FROM pg_catalog.pg_prepared_statement()
UNION ALL SELECT 'snapshot', '', pg_catalog.pg_current_snapshot()::pg_catalog.text
UNION ALL SELECT 'setting', n, pg_catalog.quote_literal(v) FROM (
	SELECT name FROM pg_catalog.pg_show_all_settings() WHERE source OPERATOR(pg_catalog.=) 'session'
	UNION ALL SELECT pg_catalog.unnest(pg_catalog.string_to_array(:names, ' '))) s (n), pg_catalog.current_setting(n, true) v
	WHERE v IS NOT NULL`

// inspectable reports whether an inspection could change what becomes of the session.
// pinnedBy is a reason that no inspection can dismiss, and uninspectable means too many custom settings to ask for.
func (s *Session) inspectable() bool { return s.pinnedBy == "" && !s.uninspectable }

// WantsInspection reports whether the session is pinned by something that it may not hold, or that could be carried over.
//
// doubtsHolds means that a hold was added, or may have been released, since the last inspection.
func (s *Session) WantsInspection() bool { return s.doubtsHolds && len(s.holds) > 0 && s.inspectable() }

// Uninspected reports whether the session has run statements since its last inspection. Functions may have changed its state.
func (s *Session) Uninspected() bool { return s.uninspected && s.inspectable() }

// HoldsWork reports whether the session may hold a cursor, a lock or a temporary table, which clients often keep only for one
// request, and whether it has acquired or released something since its last inspection.
func (s *Session) HoldsWork() (holds, recently bool) {
	return s.inspectable() && slices.ContainsFunc(s.holds, func(h hold) bool {
		return h.why == pinCursor || h.why == pinLock || h.why == pinTemporary
	}), s.doubtsHolds
}

// Inspect returns the messages that ask the server for the session's state, or nil unless the session is idle. planned
// means that a switchover is imminent.
func (s *Session) Inspect(planned bool) []byte {
	if !s.Idle() {
		return nil
	}
	s.own.readies, s.own.purpose = ownReadies, toUnpin
	if planned {
		s.own.purpose = beforeSwitchover
	}
	s.doubtsHolds, s.uninspected = false, false
	names := append([]string{"session_authorization", "role"}, s.customSettings...)
	return encodeOwn(strings.Replace(inspectionSQL, ":names", conf.QuoteLiteral(strings.Join(names, " ")), 1), nil, nil)
}

// finishInspection replaces what the text of statements has suggested by what the server has reported. After an error
// the former stays.
func (s *Session) finishInspection() {
	planned := s.own.purpose == beforeSwitchover
	s.listener = listenerMove{}
	if s.own.failed || slices.ContainsFunc(s.own.rows, func(r []string) bool { return len(r) != 3 }) ||
		!slices.ContainsFunc(s.own.rows, func(r []string) bool { return r[0] == "snapshot" }) {
		return
	}
	// unverified means that functions may have left unknown state. The catalog is the gateway's summary of them.
	s.routines.unverified = s.uninspected // a catalog may have named more settings meanwhile
	known := s.prepared
	s.holds, s.settings, s.prepared = nil, nil, preparedSet{}
	for _, r := range s.own.rows {
		switch kind, name, value := r[0], r[1], r[2]; kind {
		case "hold":
			s.pinFor(name, value)
		case "channel":
			s.pinFor(pinListen, name)
			s.listener.channels = append(s.listener.channels, value)
		case "statement":
			s.adoptStatement(name, value, known.byName[name])
		case "setting":
			s.adoptSetting(name, value)
		case "snapshot":
			if planned {
				s.listener.snapshot = value
			}
		}
	}
	// The encoding applies to the other values, and a role may not be allowed to set them.
	order := map[string]int{"client_encoding": -1, "session_authorization": 1, "role": 2}
	slices.SortStableFunc(s.settings, func(a, b effect) int { return order[a.setting] - order[b.setting] })
	if sizeOf(s.settings) > 2*maxSettingsBytes { // set_config is longer than SET
		s.Pin(pinManySettings)
		s.settings = nil
	}
	s.doubtsHolds = false
}

// adoptStatement keeps a prepared statement that the server has. text is the query string that had its PREPARE, if any.
func (s *Session) adoptStatement(name, text string, known *preparedStatement) {
	// These are the gateway's own statements.
	if name == ownStatement || name == probeName || name == labelName {
		return
	}
	if text == "" { // it came in a Parse message, so it can be made again only from the gateway's copy
		if known == nil || known.message == nil {
			s.pin(pinManyStatements)
		}
		if known != nil {
			s.keepPrepared(*known)
		}
		return
	}
	// The string may have had other statements, which must not run again.
	parts, _ := splitStatements(text)
	parts = slices.DeleteFunc(parts, func(p rawStatement) bool {
		return classifyStatement(p.text, p.bare) != effect{pins: pinPrepare, name: name}
	})
	if len(parts) != 1 {
		s.pinFor(pinPrepare, name)
		return
	}
	p := preparedStatement{name: name, effects: plainEffects, message: encodeRun("", parts[0].text, nil, nil), context: s.parseContext()}
	if known != nil && slices.Equal(known.message, p.message) {
		p.context = known.context
	}
	s.keepPrepared(p)
}

// adoptSetting keeps the value of a setting, given as a literal.
func (s *Session) adoptSetting(name, literal string) {
	switch name = strings.ToLower(name); {
	case strings.HasPrefix(name, "transaction_") && name != "transaction_timeout": // these belong to one transaction
		return
	case name == "session_authorization" && s.reported[name] == s.loginUser: // only a superuser may set it
		return
	case name == "synchronous_commit" && literal != "'on'" && literal != "'remote_apply'":
		s.WeakenCommits()
	case name == "search_path" && createsTemporary(literal):
		s.pin(pinTemporary)
	}
	s.settings = withChange(s.settings, effect{setting: name, sql: "SELECT pg_catalog.set_config(" + conf.QuoteLiteral(name) + ", " + literal + ", false)"})
}
