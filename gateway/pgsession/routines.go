// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"encoding/binary"
	"errors"
	"slices"
)

// A function or procedure (routine) may leave state in a session, or act where no rollback undoes it. The "catalog"
// knows which routines of a database do, as flags called "hazards". This file collects the names that one session may
// have called, and looks them up in every catalog that it is given: a routine may be created just before its call, or
// dropped after it.
//
// A session that may have such state is "pinned", and ends with its server, unless an "inspection" has followed its
// last statement. That is the gateway's own query for the session's state.

const (
	maxCalls     = 512   // names that a session remembers, besides those of routines
	firstUserOID = 16384 // FirstNormalObjectId
	pinRoutine   = "a function that may have left state in the session: "
)

// routineUse is which routines a session may have run, and what they may have done to it (PROTOCOL 16.25).
type routineUse struct {
	routineEffects          // by every catalog so far: a routine may have been dropped since it ran
	catalog        *Catalog // the latest; nil: none yet
	names          nameSet  // that its statements may have called
	kept           int      // how many of them were left when they were last pruned
	anyName        bool     // names is incomplete
	unjudged       bool     // it has named a further routine
	ran            bool     // it has sent a statement
	unverified     bool     // and no inspection has succeeded since
	pin            string   // pinRoutine with the culprit
	missed         bool     // see MissCatalog
	lasting        bool     // the work that was lost with the last server may have had an effect

	namesTransactionLock bool // any of its statements has, by one of transactionLockFunctions

	scanner  callScanner
	scanning bool // the rest of a long message is SQL
}

// trackCalls records what a frontend message may call.
func (s *Session) trackCalls(m message) {
	u := &s.routines
	u.unjudged = u.unjudged || !u.ran
	u.ran, u.unverified = true, true
	u.scanning = m.kind == 'Q' || m.kind == 'P'
	if u.scanning {
		u.scanner = callScanner{}
		s.TrackFrontendPart(m.body)
	}
	// A FunctionCall message has an OID and no name, so it may call any routine of the user's.
	if m.kind == 'F' && len(m.body) >= 4 && binary.BigEndian.Uint32(m.body) >= firstUserOID {
		u.anyName = true
	}
}

// TrackFrontendPart tracks a later part of a long frontend message.
func (s *Session) TrackFrontendPart(b []byte) {
	if s.routines.scanning {
		s.routines.scanner.scan(b, s.trackCall)
	}
}

func (s *Session) trackCall(h nameHash) {
	s.routines.addName(h)
	s.routines.namesTransactionLock = s.routines.namesTransactionLock || slices.Contains(transactionLockFunctions, h)
	// The routine may create a trigger that reads the text of statements, as for an audit. Until the transaction ends,
	// the catalog then cannot tell whether a "probe", a statement that the gateway adds to writes, would be seen.
	if c := s.routines.catalog; c != nil && c.installsReader(h) {
		s.schema.changes = true
	}
}

// addName remembers a name. When there are too many, it forgets those that are no routines. Without a catalog it cannot
// tell, and from then on the session may have called anything.
func (u *routineUse) addName(h nameHash) {
	// Postgres' own functions whose effect outlasts a rollback are known without a catalog.
	if name := lastingByHash()[h]; name != "" {
		u.merge(routineEffects{hazards: actsOutside, outsider: name})
	}
	if u.anyName {
		return
	}
	if u.catalog != nil && u.catalog.byName[h] != nil { // a probe may follow this very statement
		u.unjudged = u.unjudged || !slices.Contains(u.names, h)
	}
	u.names.add(h)
	if len(u.names) < u.kept+maxCalls {
		return
	}
	u.anyName = u.catalog == nil
	if !u.anyName { // most come from the text in literals
		u.names = slices.DeleteFunc(u.names, func(h nameHash) bool { return u.catalog.byName[h] == nil })
		u.kept = len(u.names)
	}
}

// NeedsCatalog reports whether the fate of the session depends on the routines of its database.
func (s *Session) NeedsCatalog() bool { return s.routines.ran && !s.pinnedForever }

// UseCatalog judges the statements so far by the previous catalog and by c, which may be nil.
func (s *Session) UseCatalog(c *Catalog) {
	s.judgeCalls()
	if c != nil && c != s.routines.catalog {
		changed := s.routines.catalog == nil || s.routines.catalog.version != c.version
		s.routines.catalog = c
		if changed {
			// A prepared query may turn out to call a volatile routine, and so to write.
			s.reviewVerbs()
		}
		s.judgeCalls()
	}
}

// judgeCalls adds what the session's statements may have done according to its present catalog.
func (s *Session) judgeCalls() {
	u := &s.routines
	if u.catalog == nil || !u.ran {
		return
	}
	u.unjudged = false
	// Implicit routines, such as triggers, can run without being named.
	changed := u.merge(u.catalog.implicit)
	for _, name := range u.names {
		if e := u.catalog.byName[name]; e != nil {
			changed = u.merge(*e) || changed
		}
	}
	if u.anyName {
		for name, e := range u.catalog.byName {
			if lastingByHash()[name] == "" { // addName misses none of those
				changed = u.merge(*e) || changed
			}
		}
	}
	if changed {
		s.followEffects()
	}
}

// noteDefinedCode takes a session to run the code that its query string defines, in a routine, a view or a default. That
// code may be dropped, replaced or rolled back before any catalog has it.
func (s *Session) noteDefinedCode(sql string) {
	w := words(sql)
	leavesMoreThanTables := func(word string) bool { return word == "set_config" || (pinningWords[word] != "" && word != "pg_temp") }
	mayLeaveState := slices.Contains(w, "function") || slices.Contains(w, "procedure") || slices.ContainsFunc(w, leavesMoreThanTables)
	defines := slices.Contains(w, "create") || slices.Contains(w, "alter") // a DO need not
	if !defines || !mayLeaveState {
		return
	}
	code := routineEffects{culprit: "one that it has defined"}
	code.readBody(sql, 0)
	if code.has(runsUnseen) {
		code.hazards |= leavesUnlisted
	}
	code.hazards &= leavesState | leavesUnlisted
	if s.routines.merge(code) {
		s.followEffects()
	}
}

// followEffects is called when routines may have done more to the session than was known.
func (s *Session) followEffects() {
	u := &s.routines
	u.pin = pinRoutine + u.culprit
	for _, name := range u.settings {
		if !slices.Contains(s.customSettings, name) { // no inspection has asked for it
			s.noteCustomSettings(name)
			s.uninspected, u.unverified = true, true
		}
	}
}

// pinReason returns why the state of the session is unknown, or "".
func (u *routineUse) pinReason() string {
	if u.has(leavesUnlisted) || (u.has(leavesState) && u.unverified) {
		return u.pin
	}
	return ""
}

// MayHideState reports whether an inspection would find out what routines have left in the session.
func (s *Session) MayHideState() bool {
	return s.routines.has(leavesState) && !s.routines.has(leavesUnlisted) && s.Uninspected()
}

// MayUseUnlogged reports whether any catalog of the session's database has had an unlogged table or sequence.
func (s *Session) MayUseUnlogged() bool { return s.routines.has(writesUnlogged) }

// ErrCommandInDoubt is the result of CheckRoutines if the lost work may have had a lasting effect.
var ErrCommandInDoubt = errors.New("it may have run a pgquorum command")

// ErrActedOutside is the result of CheckRoutines if the statements that were to be resent may have had an effect.
var ErrActedOutside = errors.New("it may have run code that no rollback undoes")

// CheckRoutines fails if the session must not be resumed. c was read after its last statement.
func (s *Session) CheckRoutines(c *Catalog) error {
	s.UseCatalog(c)
	if s.commandInDoubt() {
		return ErrCommandInDoubt
	}
	if s.routines.has(actsOutside) && s.runsStatements() && !s.InDoubt() { // otherwise ReadChecked decides
		return ErrActedOutside
	}
	if why := s.routines.pinReason(); why != "" {
		return errors.New("it used " + why)
	}
	return nil
}
