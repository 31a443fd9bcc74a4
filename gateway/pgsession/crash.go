// SPDX-License-Identifier: Apache-2.0

package pgsession

import "slices"

// A statement can crash its server, as by exhausting memory. If the gateway sent it to the next one, or invited the
// client to retry, it could bring down one node after another. So every unanswered statement that does work is a
// suspect, unless the server has shut down in order or provably never read it, or its machine has fallen silent without
// acknowledging it.

// minSegmentBytes is how many bytes fit into one TCP segment on any network, with TLS overhead.
const minSegmentBytes = 1100

// delivery is what is known of the writes to the server since nothing was outstanding.
type delivery uint8

const (
	deliveryUnknown        delivery = iota
	deliveryReset                   // the connection was reset without a response
	deliveryUnacknowledged          // the server's machine has acknowledged none of them
	deliveryAnswered                // at least in part
	deliveryDropped                 // in full, but the gateway has dropped the end of that
)

// MarkConnReset records that the server connection ended with a TCP reset. Call it before the loss is judged.
func (s *Session) MarkConnReset() { s.delivery = max(s.delivery, deliveryReset) }

// MarkUnacknowledged records that the server's machine has acknowledged nothing that is unanswered. The server may have run it
// all the same, so no outcome follows from that. Call it before the loss is judged.
func (s *Session) MarkUnacknowledged() { s.delivery = max(s.delivery, deliveryUnacknowledged) }

// MarkDropped records backend messages that the client will never get. Call it before the loss is judged.
func (s *Session) MarkDropped(b []byte) {
	if countMessages(b, "Z") == len(s.batches) && !s.trace.probe.awaitsOwnReady() {
		s.delivery = deliveryDropped
	}
}

// mayHaveCrashed reports whether an unanswered statement may have crashed the server (PROTOCOL 16.17). A killed
// backend, container or machine sends nothing. A notice that another process crashed does not clear it: that may be the
// statement's parallel worker, or a victim of its memory use.
func (s *Session) mayHaveCrashed() bool {
	switch {
	case s.pipe.next() == 0, s.delivery == deliveryDropped: // nothing is unanswered
		return false
	case s.lastFatal != nil && s.lastFatal[0] == 'E' && errorField(s.lastFatal[headerSize:], 'C') == "57P01": // an orderly shutdown
		return false
	case s.delivery == deliveryUnacknowledged:
		return false
	// The kernel sends a reset if the process exits with unread data. If all was sent in one segment, it has read none.
	case s.delivery == deliveryReset && s.writes == 1 && s.written <= minSegmentBytes:
		return false
	}
	return slices.ContainsFunc(s.batches, func(bt *batch) bool { return bt.doesWork && !bt.failed })
}

// countWrite counts one write to the server. fresh restarts the count, because nothing was outstanding.
func (s *Session) countWrite(bytes int, fresh bool) {
	if fresh {
		s.writes, s.written, s.delivery = 0, 0, deliveryUnknown
	}
	s.writes, s.written = s.writes+1, s.written+bytes
}

// doesWork reports whether any statement does more than BEGIN, ROLLBACK or a reset.
func doesWork(all []effect) bool {
	return slices.ContainsFunc(all, func(e effect) bool { return e.kind != txBegin && e.kind != txRollback && !e.isReset() })
}
