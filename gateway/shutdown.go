// SPDX-License-Identifier: Apache-2.0

package gateway

import "time"

const msgShuttingDown = "the gateway is shutting down: connect again"

// drain ends the session after its current transaction, because the gateway is shutting down (PROTOCOL 16.32).
func (cs *clientSession) drain() {
	time.AfterFunc(drainTimeout, func() { cs.dismiss(true) })
	time.AfterFunc(drainTimeout+drainTimeout/20, cs.stop) // its client does not read
	cs.mu.Lock()
	cs.draining = true
	cs.mu.Unlock()
	cs.dismiss(false)
}

// dismiss ends a draining session that is between transactions, or late. 57P01 says that nothing unanswered has committed.
func (cs *clientSession) dismiss(late bool) {
	cs.failing.Lock()
	defer cs.failing.Unlock()
	cs.mu.Lock()
	over := late || !cs.state.InTransaction() || (cs.server == nil && !cs.busy)
	// While a message is unanswered, the client would take an error for its failure. So it is only disconnected then.
	tell := over && !cs.failed && !cs.stopped && !cs.busy && !cs.state.Waiting() && !cs.state.InDoubt()
	cs.failed = cs.failed || tell
	open, message := cs.state.InTransaction(), msgShuttingDown
	cs.mu.Unlock()
	if tell && open {
		cs.g.opt.Log.Warn("rolling back a transaction to shut down", "address", cs.raw.RemoteAddr().String())
		message = "the gateway is shutting down, and this transaction is rolled back: connect again, and retry all of it"
	}
	if tell {
		cs.client.Fail("57P01", message)
	}
	if over {
		cs.stop()
	}
}

// closing reports whether the session is about to end, so that none of its messages may reach a server. The caller holds cs.mu.
func (cs *clientSession) closing() bool {
	return cs.failed || (cs.draining && !cs.state.InTransaction())
}
