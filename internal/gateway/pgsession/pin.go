// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"cmp"
	"slices"
)

const pinUncertainSetting = "a setting that may have been rolled back"

const pinUnknownTxStatus = "statements that leave the transaction status unknown"

// Pin pins the session to its server for good: it can never be resumed on another.
func (s *Session) Pin(why string) { s.pinnedBy, s.pinnedForever = why, true }

// pin ties the session to its server. DISCARD ALL undoes that, except for permanentPins.
func (s *Session) pin(why string) {
	if !s.pinnedForever {
		s.pinnedBy, s.pinnedForever = why, slices.Contains(permanentPins, why)
	}
}

// pinReason returns why the session cannot move to another server, counting unanswered batches too.
func (s *Session) pinReason() string {
	why := s.pinnedBy
	for _, bt := range s.batches {
		for _, e := range bt.effects {
			why = cmp.Or(why, e.pins)
		}
	}
	if why == "" && s.mayHaveBegun() { // the client's next statement might commit without the earlier ones
		return pinUnknownTxStatus
	}
	return why
}

// mayHaveBegun reports whether an unanswered batch may have opened a transaction, although the client would be told
// that none is open.
func (s *Session) mayHaveBegun() bool {
	state := s.txStatus
	for i, o := range s.batchOutcomes() {
		bt := s.batches[i]
		for j, e := range bt.effects {
			if (e.kind == txUnknown || e.kind == txBegin && j > 0) && o.reportedStatus(state != txIdle, bt) == txIdle {
				return true
			}
		}
		state = o.state
	}
	return false
}
