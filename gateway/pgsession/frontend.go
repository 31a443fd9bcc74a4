// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"bytes"
	"slices"
)

// Reads the client's messages on their way to the server, groups them into batches, and notes what each statement would
// do to the session: its "effects". They count only when the server has answered, in backend.go. Letters are the message
// types of the PostgreSQL protocol: Q is Query, P Parse, B Bind, D Describe, E Execute, C Close, H Flush, S Sync, F
// FunctionCall, d CopyData and X Terminate.
//
// A "batch" is the messages that one ReadyForQuery answers. An effect may "pin" the session, which then cannot be
// resumed on another server. A "probe" is a statement that the gateway adds to a write, to find its commit after a
// failover.

// Forward tracks a client's messages, and returns what the server is to get for them. That is valid until the next call.
func (s *Session) Forward(b []byte) []byte {
	// What the gateway has last found out by querying the session's state no longer holds.
	s.uninspected, s.listener.snapshot, s.handover.locks = true, "", nil
	// fresh means that nothing is unanswered.
	fresh, at := s.pipe.next() == 0, 0
	var probed []byte
	eachMessage(b, func(m message) {
		at += len(m.all)
		if s.trackFrontendMessage(m) && len(s.batches) == 1 && s.batches[0].isComplete() {
			if probed = s.addProbe(b[:at], m); probed != nil {
				probed = append(probed, b[at:]...)
			}
		}
	})
	if probed != nil {
		b, s.spare.request = probed, emptied(probed, maxSpareBytes)
	}
	// The use of a prepared statement that no longer fits its tables on this server is made to fail.
	b = s.GuardStale(b, fresh)
	s.countWrite(len(b), fresh)
	return b
}

// trackFrontendMessage reports whether m has joined a batch. COPY data expects no response: some drivers send it before
// CopyInResponse or after an error, and the server ignores it then.
func (s *Session) trackFrontendMessage(m message) bool {
	s.sendsRest = m.long && isCopyMessage(m)
	if m.kind == 'X' { // the server answers the earlier messages, and exits
		s.phase = max(s.phase, clientLeft)
	}
	if s.phase != sessionOpen || s.tracking == trackingNothing {
		return false
	}
	// Note whether the client behaves like a script, and which functions it may call.
	s.program.observe(m)
	s.trackCalls(m)
	n := len(s.batches)
	switch ignored, sure := s.pipe.trackRequest(m.kind); {
	case !sure:
		s.markOutOfSync()
	case isCopyMessage(m):
		if n > 0 {
			s.batches[n-1].forbidRetry()
		}
	case ignored, m.kind == 'H' && (n == 0 || s.batches[n-1].isComplete()):
	default:
		s.trackRequest(m)
		return true
	}
	return false
}

func isCopyMessage(m message) bool { return m.kind == 'd' || oneOf(m.kind, copyEndTypes) }

func (s *Session) trackRequest(m message) {
	bt := s.currentBatch()
	bt.messages++
	if oneOf(m.kind, readyTypes) {
		bt.end = m.kind
	}
	if m.kind == 'H' {
		bt.unflushed = 0
	} else if m.kind != 'S' {
		bt.unflushed++
	}
	// A limit was exceeded (see stopTracking), so any statement may do anything.
	if s.tracking != trackingAll {
		bt.effects = []effect{{kind: txUnknown}}
		bt.forbidRetry()
		return
	}
	bt.runs = bt.runs || !oneOf(m.kind, "PDCH")
	was := bt.size() + len(s.portals)
	switch m.kind {
	case 'Q':
		from := len(bt.effects)
		bt.effects = append(bt.effects, s.classifyMessage(m, m.body)...)
		s.resolveExecutes(bt.effects[from:])
	case 'F':
		bt.effects = append(bt.effects, effect{})
	case 'P':
		s.trackParse(bt, m)
	case 'B':
		if !s.trackBind(bt, m) {
			return
		}
	case 'D':
		s.trackDescribe(bt, m.body)
	case 'E':
		bt.effects, bt.executes = append(bt.effects, s.portalEffects(bt, cBytes(m.body))...), true
	case 'C':
		bt.requested++
		if len(m.body) > 1 && m.body[0] == 'S' {
			bt.statements = append(bt.statements, preparedStatement{name: string(statementName(cBytes(m.body[1:]))), position: bt.requested})
		}
	}
	bt.doesWork = bt.doesWork || doesWork(bt.effects)
	bt.saveForRetry(m)
	s.trackVerbs(bt, m)
	// Collapse plain statements: there may be millions.
	if n := len(bt.effects); n > 2 && bt.effects[n-1] == (effect{}) && bt.effects[n-2] == (effect{}) {
		bt.effects = bt.effects[:n-1]
	}
	// This estimates the memory that the message keeps in use until it is answered.
	if more := bt.size() + len(s.portals) - was; more > 0 {
		bt.pendingBytes += len(m.all) + 100*more
		s.pendingBytes += len(m.all) + 100*more
	}
	if s.pendingBytes > maxPendingBytes {
		s.stopTracking(bt, "too many unanswered messages")
	}
}

// resolveExecutes dismisses the pin of each EXECUTE whose statement only reads or writes rows.
func (s *Session) resolveExecutes(all []effect) {
	for i, e := range all {
		if e.pins != pinExecute || e.name == "" {
			continue
		}
		p := s.lookupStatement([]byte(e.name))
		if (p != nil && slices.Equal(p.effects, plainEffects)) || (p == nil && s.preparedBySQL(e.name)) {
			all[i] = effect{kind: e.kind}
		}
	}
}

// preparedBySQL reports whether a PREPARE since the last inspection has made a statement that the gateway has no copy of.
func (s *Session) preparedBySQL(name string) bool {
	// Beyond maxHolds they share one entry. It stands for any name, unless a Parse message was forgotten too.
	isAmongFurther := slices.Contains(s.holds, hold{why: pinPrepare}) && !slices.Contains(s.holds, hold{why: pinManyStatements})
	return isAmongFurther || slices.Contains(s.holds, hold{pinPrepare, name})
}

// trackParse tracks a Parse message.
func (s *Session) trackParse(bt *batch, m message) {
	full, rest := cutCBytes(m.body)
	name := string(statementName(full))
	bt.requested++
	if last := len(bt.statements) - 1; name == "" && last >= 0 && bytes.Equal(bt.statements[last].message, m.all) {
		return // drivers prepare the same statement again for each row
	}
	p := preparedStatement{name: name, effects: s.classifyMessage(m, rest), verb: verbOf(cBytes(rest), s.routines.catalog), position: bt.requested}
	p.oneRow = p.verb == verbDML && !m.long && insertsOneRow(borrow(cBytes(rest)))
	bt.doesWork = bt.doesWork || doesWork(p.effects)
	if name != "" {
		p.signature = &statementSignature{}
	} else {
		s.resolveExecutes(p.effects) // it is run at once
	}
	switch {
	case m.long: // truncated, so it cannot be prepared again
		bt.effects = append(bt.effects, p.effects...)
	case name == "":
		p.message = bt.holdParse(m.all)
	default:
		p.message = bytes.Clone(m.all)
	}
	// This Parse will fail, and the old statement may run.
	if old := s.lookupStatement(cBytes(m.body)); name != "" && old != nil && old.message != nil {
		p.effects = slices.Concat(p.effects, old.effects, []effect{{kind: txUnknown}})
	}
	if len(p.effects) > maxEffects {
		p.effects = []effect{{kind: txUnknown, pins: "a prepared statement with too many commands"}}
	}
	bt.statements = append(bt.statements, p)
}

// trackBind tracks a Bind message. It returns false if tracking has stopped.
func (s *Session) trackBind(bt *batch, m message) bool {
	portal, rest := cutCBytes(m.body)
	if len(portal) > NameMax || len(s.portals) >= maxBatches {
		s.stopTracking(bt, "too many portals")
		return false
	}
	if s.lastPortal != string(portal) { // the comparison allocates nothing
		s.lastPortal = string(portal)
	}
	name := statementName(cBytes(rest))
	p := s.lookupStatement(name)
	s.lastSignature, bt.verbs.bound = nil, verbOther
	if p != nil {
		s.lastSignature, bt.verbs.bound, bt.lastBound = p.signature, p.verb, p.message
	}
	bt.verbs.boundOneRow = p != nil && p.oneRow
	all := p.executionEffects()
	bt.doesWork = bt.doesWork || doesWork(all)
	bt.bindsUnconfirmed = bt.bindsUnconfirmed || (len(s.batches) > 1 && p != s.lookupConfirmed(name) && findStatement(bt.statements, name) == nil)
	// Portals live as long as their transaction, and there may be many with a name.
	if len(portal) > 0 && slices.ContainsFunc(all, func(e effect) bool { return len(e.sql) > maxPortalBytes }) {
		all = []effect{{kind: txUnknown, pins: "a very long setting"}}
	}
	if slices.Equal(all, plainEffects) {
		delete(s.portals, s.lastPortal)
	} else {
		s.portals[s.lastPortal] = all
	}
	return true
}

// portalEffects returns the effects of executing a portal.
func (s *Session) portalEffects(bt *batch, portal []byte) []effect {
	all := s.portals[string(portal)]
	switch {
	case all == nil:
		return plainEffects
	// If that Parse fails, the BEGIN is skipped.
	case all[0].kind == txBegin && slices.ContainsFunc(bt.statements, preparedStatement.isNotBegin):
		return []effect{{kind: txUnknown}}
	}
	return all
}

// stopTracking pins the session and stops tracking its statements, to bound memory. Any statement may now do anything.
func (s *Session) stopTracking(bt *batch, why string) {
	s.tracking = trackingResponses
	bt.effects = []effect{{kind: txUnknown}}
	bt.forbidRetry()
	s.Pin(why)
}

// classifyMessage is classify for a message that may be truncated.
func (s *Session) classifyMessage(m message, body []byte) []effect {
	sql := cBytes(body)
	if m.long {
		if classifyPlain(sql) == nil { // it may be anything
			s.schema.changes = s.schema.changes || (verbOf(sql, nil) != verbDML && hasWord(borrow(sql), "create", "alter"))
			return []effect{{kind: txUnknown, pins: "a very long query string"}}
		}
		return []effect{{kind: txUnknown, pins: pinLongStatement}}
	}
	if all := classifyPlain(sql); all != nil {
		return all
	}
	// Note DDL that outdates the gateway's knowledge of the database's code, and the hazards: effects that no rollback
	// undoes, or that need no XID and so may leave no commit record.
	s.noteDefinition(sql)
	s.commits.noWarnings = s.commits.noWarnings || mayHideWarnings(sql)
	if textActsOutside(borrow(sql)) {
		s.routines.hazards |= actsOutside
	}
	if hasWord(borrow(sql), "notify") {
		s.routines.hazards |= actsWithoutXID
	}
	return classify(string(sql))
}
