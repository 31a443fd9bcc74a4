// SPDX-License-Identifier: Apache-2.0

package gateway

import "time"

// forwardPause is a short wait of a client's messages for an answer of a healthy server. They do not count as queued, which a
// cancel or a disconnect would drop. The caller of each method holds the session's lock, which is released during the wait.
type forwardPause struct {
	over chan struct{} // nil: no message waits
}

// while waits until the server has answered or is lost, and at most for lookupTimeout.
func (p *forwardPause) while(cs *clientSession, unanswered func() bool) {
	p.during(func() {
		for limit := time.After(lookupTimeout); limit != nil && cs.attached() && unanswered(); cs.mu.Lock() {
			cs.mu.Unlock()
			select {
			case <-cs.wake:
			case <-limit:
				limit = nil
			}
		}
	})
}

// during runs a wait, which releases the lock itself.
func (p *forwardPause) during(wait func()) {
	over := make(chan struct{})
	p.over = over
	wait()
	p.over = nil
	close(over)
}

// delayCancel keeps a cancel from overtaking waiting messages, and reports whether it still has something to cancel.
func (p *forwardPause) delayCancel(cs *clientSession) bool {
	if p.over == nil {
		return true
	}
	for over := p.over; over != nil; over = p.over {
		cs.mu.Unlock()
		<-over
		cs.mu.Lock()
	}
	if cs.queued { // they wait for a primary, and the cancel drops them
		return true
	}
	cs.state.Cancel() // they have just been sent
	cs.mu.Unlock()
	time.Sleep(slowResponse) // Postgres drops a cancel until it has read the statement, and does not say when it has
	cs.mu.Lock()
	return cs.state.Cancelled()
}
