// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"slices"
	"strings"

	"github.com/pgquorum/pgquorum/pgformat/conf"
)

// Drivers prepare a statement once, and expect it to exist for the rest of the session. So the gateway keeps each Parse
// message that the server has confirmed, to send it to the next server. If they take too much memory, the session is
// "pinned" instead: it ends with its server. A "batch" is the client's messages up to a Sync or a simple Query. An
// "inspection" is the gateway's own query for the session's state, which also finds the statements that SQL's PREPARE
// has made.

// preparedStatement is a statement prepared with a Parse message.
type preparedStatement struct {
	name      string
	effects   []effect            // what executing it does to the session
	verb      verb                // whether it is expected to write
	oneRow    bool                // see insertsOneRow
	message   []byte              // the Parse message; nil: closed
	signature *statementSignature // nil for the unnamed statement
	context   string              // see parseContext
	stale     staleness           // whether it has failed to fit its tables on the present server
	position  int                 // position among its batch's Parse and Close messages
	serial    int                 // its place in the order of a preparedSet
}

// hasParse reports whether message is the statement's own Parse, and does not run a PREPARE.
func (p *preparedStatement) hasParse() bool { return countMessages(p.message, extendedTypes) == 1 }

// encodeParse returns the messages that prepare the statement again. Its parameters keep their types, as they do in Postgres
// when a table changes.
func (p *preparedStatement) encodeParse(name string) []byte {
	if !p.hasParse() {
		return p.message
	}
	_, rest := cutCBytes(firstMessage(p.message).body)
	sql, types := cutCBytes(rest)
	// The signature has the types that a Describe has told the client.
	if p.signature.types != nil {
		types = p.signature.types
	}
	return encode('P', slices.Concat([]byte(name), []byte{0}, sql, []byte{0}, types))
}

// lookupStatement finds a statement by name, including those that unanswered batches prepare or close. It returns nil
// for unknown names, as after SQL PREPARE until the next inspection.
func (s *Session) lookupStatement(name []byte) *preparedStatement {
	name = statementName(name)
	for _, bt := range slices.Backward(s.batches) {
		if p := findStatement(bt.statements, name); p != nil {
			return p
		}
	}
	return s.lookupConfirmed(name)
}

// statementName truncates a name as Postgres does.
func statementName(name []byte) []byte { return name[:min(len(name), NameMax)] }

// lookupConfirmed is lookupStatement without the unanswered batches.
func (s *Session) lookupConfirmed(name []byte) *preparedStatement {
	if len(name) == 0 {
		return &s.unnamed
	}
	return s.prepared.byName[string(name)]
}

// executionEffects returns the effects of executing the statement. An unknown statement may do anything.
func (p *preparedStatement) executionEffects() []effect {
	if p != nil {
		return p.effects
	}
	return []effect{{kind: txUnknown}}
}

func findStatement(all []preparedStatement, name []byte) *preparedStatement {
	for i := len(all) - 1; i >= 0; i-- {
		if all[i].name == string(name) {
			return &all[i]
		}
	}
	return nil
}

// failureDropsUnnamed reports whether the first unanswered message, of type asked, is a Parse of the unnamed statement.
// Postgres drops the old one before it parses the new one.
func (bt *batch) failureDropsUnnamed(asked byte) bool {
	return asked == 'P' && !slices.ContainsFunc(bt.statements, func(p preparedStatement) bool { return p.position == bt.confirmed+1 && p.name != "" })
}

// recordPrepared records the Parse and Close messages of a batch that the server has confirmed.
func (s *Session) recordPrepared(bt *batch) {
	for _, p := range bt.statements {
		if p.position > bt.confirmed {
			break
		}
		if p.name == "" {
			// The batch's memory is reused, so the message moves to a buffer of the session.
			p.message = copyTo(&s.spare.unnamed, p.message)
			s.unnamed = p
			continue
		}
		s.deallocate(p.name)
		p.context = s.parseContext()
		if p.message != nil {
			s.keepPrepared(p)
		}
	}
	if bt.dropsUnnamed {
		s.unnamed = preparedStatement{}
	}
}

// keepPrepared keeps a statement for the next server, or pins the session if its statements take too much memory.
func (s *Session) keepPrepared(p preparedStatement) {
	if !s.prepared.add(p) {
		s.pin(pinManyStatements)
	}
}

// closeStatement does what a Close message does.
func (s *Session) closeStatement(name string) {
	if name == "" {
		s.unnamed = preparedStatement{}
		return
	}
	s.deallocate(name)
}

func (s *Session) deallocate(name string) {
	name = name[:min(len(name), NameMax)]
	// If the session is pinned for having too many statements, another inspection may find that they fit again.
	s.doubtsHolds = s.doubtsHolds || slices.Contains(s.holds, hold{why: pinManyStatements})
	s.prepared.remove(name)
}

// isNotBegin reports whether the statement is anything but BEGIN.
func (p preparedStatement) isNotBegin() bool { return p.effects != nil && p.effects[0].kind != txBegin }

// parseSettings are the reported settings by which Postgres reads the text of a statement.
var parseSettings = []string{"client_encoding", "standard_conforming_strings", "DateStyle", "IntervalStyle", "TimeZone"}

// parseContext returns a query that gives parseSettings their current values until the end of its transaction.
func (s *Session) parseContext() string {
	if s.context == "" {
		var calls []string
		for _, name := range parseSettings {
			if value, known := s.reported[name]; known {
				calls = append(calls, "pg_catalog.set_config('"+name+"', "+conf.QuoteLiteral(value)+", true)")
			}
		}
		s.context = "SELECT " + strings.Join(calls, ", ")
	}
	return s.context
}
