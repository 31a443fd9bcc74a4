// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"slices"
	"strings"
	"unicode/utf8"
)

// Keeps the SET statements that the next server has to be sent. SET is transactional, so a change is pending until its
// transaction commits. The gateway sees only the transaction status after each "batch": the client's messages up to a
// Sync or a simple Query, whose "effects" are what its statements do. If that leaves open whether a change has lasted,
// as after a rollback to a savepoint, the session is "pinned": it ends with its server, unless the gateway can ask for
// its settings first.

// recordSettings collects the settings that a batch changed. They take effect when their transaction commits.
func (s *Session) recordSettings(bt *batch, before byte) {
	if bt.failed && !bt.ran && len(bt.effects) == 1 { // its only statement has failed
		return
	}
	alone := len(bt.effects) == 1 && !bt.failed // an error after a statement counts as a second one
	for _, e := range bt.effects {
		switch {
		case e.resets == resetStatement, e.resets == resetStatements:
			if !bt.failed {
				s.commitChange(e) // DEALLOCATE is not transactional
			} else if bt.ran {
				s.pin("DEALLOCATE in a pipeline")
			}
		case s.pinnedForever: // no other server will need it
		case e.setting != "" || e.resets != resetNothing:
			s.pendingSettings = withChange(s.pendingSettings, e)
			if sizeOf(s.pendingSettings) > maxSettingsBytes {
				s.Pin(pinManySettings)
				s.pendingSettings = nil
			}
		case e.toSavepoint && len(s.pendingSettings) > 0:
			s.pin(pinUncertainSetting)
		}
	}
	undone := bt.failed || before == txFailed
	is := func(k txKind) bool {
		return slices.ContainsFunc(bt.effects, func(e effect) bool { return e.kind == k })
	}
	switch {
	case len(s.pendingSettings) == 0:
	case !alone && slices.ContainsFunc(bt.effects, func(e effect) bool { return e.resets == resetEverything }): // DISCARD ALL commits at once
		s.pin(pinUncertainSetting)
	// A transaction may have ended within the batch, and it is unknown on which side of that each change was.
	case is(txUnknown), !alone && (is(txRollback) || ((undone || s.txStatus != txIdle) && is(txCommit))):
		s.pin(pinUncertainSetting)
	case s.txStatus == txIdle && !undone && !is(txRollback):
		for _, e := range s.pendingSettings {
			s.commitChange(e)
		}
	}
}

// changesSettings reports whether the open transaction or an unanswered statement changes a setting.
func (s *Session) changesSettings() bool {
	return len(s.pendingSettings) > 0 || slices.ContainsFunc(s.batches, func(bt *batch) bool {
		return slices.ContainsFunc(bt.effects, func(e effect) bool { return e.setting != "" || e.resets != resetNothing })
	})
}

// commitChange records a committed change.
func (s *Session) commitChange(e effect) {
	switch e.resets {
	case resetEverything:
		s.settings, s.prepared = nil, preparedSet{}
	case resetSettings: // RESET ALL keeps the role
		s.settings = slices.DeleteFunc(s.settings, func(o effect) bool { return o.setting != "role" && o.setting != "session_authorization" })
	case resetStatements:
		s.prepared = preparedSet{}
	case resetStatement:
		s.deallocate(e.name)
	case resetNothing:
		if (e.setting == "client_encoding" || e.setting == "standard_conforming_strings") && slices.ContainsFunc(s.settings, dependsOnLexer) {
			s.pin(pinEncoding) // they would be replayed before any change of it
		}
		s.settings = withChange(s.settings, e)
	}
	if sizeOf(s.settings) > 2*maxSettingsBytes { // see finishInspection
		s.pin(pinManySettings)
	}
}

// dependsOnLexer reports whether the meaning of a statement depends on client_encoding or standard_conforming_strings.
func dependsOnLexer(e effect) bool {
	return strings.ContainsFunc(e.sql, func(r rune) bool { return r == '\\' || r >= utf8.RuneSelf })
}

// withChange appends a change, and removes an older one of the same setting.
func withChange(changes []effect, e effect) []effect {
	return append(slices.DeleteFunc(changes, func(o effect) bool { return e.setting != "" && o.setting == e.setting }), e)
}

func sizeOf(changes []effect) (bytes int) {
	for _, e := range changes {
		bytes += len(e.sql) + 8
	}
	return bytes
}
