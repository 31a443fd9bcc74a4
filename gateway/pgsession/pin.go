// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"cmp"
	"slices"
	"strings"
)

// A session is "pinned" if it may have state that the gateway cannot make again on another server. It then ends with
// its server, so that its client does not go on without that state. The reasons are texts for the client's error, of
// three kinds:
//
//   - A "hold" lasts until the client releases it, or an "inspection" does not find it. That is the gateway's own query
//     for the session's state.
//   - What no inspection can see lasts until DISCARD ALL.
//   - The rest lasts for good.
//
// A "batch" is the client's messages up to a Sync or a simple Query, and its "effects" are what its statements do.

// Reasons for pinning that an inspection can confirm or dismiss (PROTOCOL 16.19).
const (
	pinListen           = "LISTEN"
	pinCursor           = "a cursor WITH HOLD"
	pinLock             = "an advisory lock"
	pinTemporary        = "a temporary table"
	pinPrepare          = "PREPARE"
	pinManyStatements   = "too many prepared statements"
	pinSetConfig        = "set_config"
	pinUncertainSetting = "a setting that may have been rolled back"
	pinEncoding         = "a setting in an earlier encoding"
	pinLongStatement    = "a very long statement"
	pinQueryString      = "a function that executes a string"
)

var inspectablePins = []string{
	pinListen, pinCursor, pinLock, pinTemporary, pinPrepare, pinManyStatements, pinSetConfig, pinUncertainSetting, pinEncoding, pinLongStatement,
	pinQueryString, "DO", "CALL", "pg_settings",
}

// Reasons for pinning that no inspection can dismiss.
const (
	pinUnknownTxStatus = "statements that leave the transaction status unknown"
	pinHiddenSetting   = "a setting whose name the gateway cannot see"
	pinManySettings    = "too many settings"
	pinExecute         = "EXECUTE"
	pinUnseenCode      = "computed SQL, or code in another language"
	pinDroppedRoutine  = "DROP of a function that it may have called"
)

// pinWeakCommit is the reason for ending a session whose commits may be lost: see handover.go.
const pinWeakCommit = syncCommit

// PinLogin is the reason for pinning a session that cannot log in again.
const PinLogin = "an authentication method that the gateway cannot repeat"

// PinReplication is the reason for pinning a replication connection.
const PinReplication = "replication"

// maxHolds limits Session.holds and Session.customSettings.
const maxHolds = 64

// hold is something that the session may have on its server.
type hold struct {
	why  string // one of inspectablePins
	name string // of the cursor, channel or statement; empty: unknown
}

// Pin pins the session to its server for good: it can never be resumed on another.
func (s *Session) Pin(why string) { s.pinnedBy, s.pinnedForever = why, true }

// pin ties the session to its server. DISCARD ALL undoes that, except for permanentPins.
func (s *Session) pin(why string) { s.pinFor(why, "") }

// pinFor is pin for an object that the client may release by its name.
func (s *Session) pinFor(why, name string) {
	switch {
	case s.pinnedForever:
	case !slices.Contains(inspectablePins, why):
		s.pinnedBy, s.pinnedForever = why, slices.Contains(permanentPins, why)
	default:
		s.doubtsHolds = true
		if len(s.holds) >= maxHolds { // further ones share an entry, which no release by name removes
			name = ""
		}
		if !slices.Contains(s.holds, hold{why, name}) {
			s.holds = append(s.holds, hold{why, strings.Clone(name)})
		}
	}
}

// recordHolds records what a batch has acquired and released. before is the transaction status before it.
//
// doubtsHolds asks for an inspection, because the text of statements gives only a guess. resetEverything is DISCARD
// ALL.
func (s *Session) recordHolds(bt *batch, before byte) {
	for _, e := range bt.effects {
		if e.resets == resetEverything && !bt.failed && !s.pinnedForever {
			s.pinnedBy, s.holds = "", nil
		}
		if e.releases != "" {
			s.doubtsHolds = true
			// Only UNLISTEN can be rolled back.
			if !bt.failed && (e.releases != pinListen || (before == txIdle && s.txStatus == txIdle && !bt.controlsTransaction())) {
				s.release(e)
			}
		}
		if e.pins != "" {
			s.pinFor(e.pins, e.name)
		}
		s.weakCommits = s.weakCommits || e.weakens
		if e.pins == pinLongStatement && bt.completed > len(bt.effects) { // the rest of it had more statements
			s.pin(pinHiddenSetting)
		}
		if (e.setting != "" || e.mayChange != "") && (bt.ran || !bt.failed) {
			s.noteCustomSettings(e.setting + " " + e.mayChange)
		}
	}
}

// release forgets the holds that a statement has surely released.
func (s *Session) release(e effect) {
	// someObject stands for a name that the text does not show, and an empty name for all holds of the kind.
	if e.name != someObject {
		s.holds = slices.DeleteFunc(s.holds, func(h hold) bool { return h.why == e.releases && (e.name == "" || e.name == h.name) })
	}
}

func (bt *batch) controlsTransaction() bool {
	return slices.ContainsFunc(bt.effects, func(e effect) bool { return e.kind != txNone || e.toSavepoint })
}

// noteCustomSettings remembers those of the names that have a dot. Postgres does not list such settings, so an inspection
// asks for each.
func (s *Session) noteCustomSettings(names string) {
	for name := range strings.FieldsSeq(names) {
		switch {
		case !strings.Contains(name, ".") || slices.Contains(s.customSettings, name):
		case len(s.customSettings) == maxHolds || len(name) > 2*NameMax:
			s.uninspectable = true
		default:
			s.customSettings = append(s.customSettings, strings.Clone(name))
		}
	}
}

// PinnedBy returns why a failover would end the session if it were idle, or "".
func (s *Session) PinnedBy() string {
	if why := s.statePin(); why != "" || !s.weakCommits {
		return why
	}
	return pinWeakCommit
}

// statePin returns what the session may have on its server that the next one would lack, or "".
func (s *Session) statePin() string {
	if s.pinnedBy != "" || len(s.holds) == 0 {
		return cmp.Or(s.pinnedBy, s.routines.pinReason())
	}
	return s.holds[0].why
}

// PinLabel returns the one of view.PinLabels that a reason for pinning falls under.
func PinLabel(why string) string {
	switch why {
	case pinListen:
		return "listen"
	case pinCursor:
		return "cursor"
	case pinLock:
		return "advisory lock"
	case pinTemporary:
		return "temporary table"
	case pinPrepare, pinManyStatements, pinExecute:
		return "prepared statement"
	case pinSetConfig, pinUncertainSetting, pinEncoding, pinHiddenSetting, pinWeakCommit, pinManySettings:
		return "setting"
	case pinUnseenCode, pinDroppedRoutine:
		return "function"
	case PinLogin:
		return "login method"
	}
	if strings.HasPrefix(why, pinRoutine) {
		return "function"
	}
	return "other"
}

// pinReason returns why the session cannot move to another server, counting unanswered batches too.
func (s *Session) pinReason() string {
	why, weak := s.statePin(), s.weakCommits
	if s.movesHolds() { // that leaves the state that its functions may have left
		why = s.routines.pinReason()
	}
	for _, bt := range s.batches {
		for _, e := range bt.effects {
			why, weak = cmp.Or(why, e.pins), weak || e.weakens
		}
	}
	if why == "" && weak && !s.handover.expected {
		return pinWeakCommit
	}
	if why == "" && s.mayHaveBegun() { // the client's next statement might commit without the earlier ones
		return pinUnknownTxStatus
	}
	return why
}

// mayHaveBegun reports whether an unanswered batch may have opened a transaction, although the client would be told
// that none is open.
func (s *Session) mayHaveBegun() bool {
	if !slices.ContainsFunc(s.batches, (*batch).controlsTransaction) { // most statements end here, without allocation
		return false
	}
	state := s.txStatus
	for i, o := range s.batchOutcomes() {
		bt := s.batches[i]
		for j, e := range bt.effects {
			if (e.kind == txUnknown || (e.kind == txBegin && j > 0)) && o.reportedStatus(state != txIdle, bt) == txIdle {
				return true
			}
		}
		state = o.state
	}
	return false
}
