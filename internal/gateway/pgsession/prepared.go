// SPDX-License-Identifier: Apache-2.0

package pgsession

import "slices"

// preparedStatement is a statement prepared with a Parse message.
type preparedStatement struct {
	name      string
	effects   []effect
	message   []byte              // the Parse message; nil: closed
	signature *statementSignature // nil for the unnamed statement
	position  int                 // position among its batch's Parse and Close messages
}

// lookupStatement finds a statement by name, including those that unanswered batches prepare or close. It returns nil
// for unknown names and for SQL PREPARE.
func (s *Session) lookupStatement(name []byte) *preparedStatement {
	for _, bt := range slices.Backward(s.batches) {
		if p := findStatement(bt.statements, name); p != nil {
			return p
		}
	}
	return s.lookupConfirmed(name)
}

// lookupConfirmed is lookupStatement without the unanswered batches.
func (s *Session) lookupConfirmed(name []byte) *preparedStatement {
	if len(name) == 0 {
		return &s.unnamed
	}
	return findStatement(s.prepared, name)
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
			p.message = copyTo(&s.spare.unnamed, p.message)
			s.unnamed = p
			continue
		}
		s.deallocate(p.name)
		if p.message != nil {
			s.prepared = append(s.prepared, p)
		}
	}
	if bt.dropsUnnamed {
		s.unnamed = preparedStatement{}
	}
	if len(bt.statements) == 0 {
		return
	}
	size := 0
	for i := range s.prepared {
		if size += len(s.prepared[i].message); size > maxPreparedBytes {
			s.pin("too many prepared statements")
			s.prepared[i].message = nil
			if sizeOf(s.prepared[i].effects) > 1<<10 { // they hold the SQL too
				s.prepared[i].effects = []effect{{kind: txUnknown}}
			}
		}
	}
	if len(s.prepared) > maxBatches {
		s.pin("too many prepared statements")
		s.prepared = s.prepared[:maxBatches] // an unknown statement may do anything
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
	s.prepared = slices.DeleteFunc(s.prepared, func(p preparedStatement) bool { return p.name == name })
}

// isNotBegin reports whether the statement is anything but BEGIN.
func (p preparedStatement) isNotBegin() bool { return p.effects != nil && p.effects[0].kind != txBegin }
