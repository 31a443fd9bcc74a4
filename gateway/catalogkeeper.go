// SPDX-License-Identifier: Apache-2.0

package gateway

import "time"

// The gateway adds a statement of its own, a "probe", to a transaction that writes, by which it can find the commit in
// the WAL after a failover. Some code makes that harmful: an audit trigger could store the probe's text. So some probes
// need a current "catalog", the gateway's summary of the database's code. One is current if it was checked recently,
// and no session of this gateway has changed the schema since. A write without one may go without a probe, and stay in
// doubt.

const (
	// catalogWait is how long after the beginning of a check a session still waits for it.
	catalogWait = 200 * time.Millisecond
	// catalogKeepInterval is how often a session that writes looks whether a check is due.
	catalogKeepInterval = time.Second
)

// catalogKeeper gets a session the current catalog that its probes need (PROTOCOL 17.7), and tells the other sessions of its
// database when it outdates that. The session's lock guards it.
type catalogKeeper struct {
	cs       *clientSession
	timer    *time.Timer       // nil: the session has neither written nor begun a transaction
	changing *catalogRefresher // which was told that the open transaction changes the schema; nil: none
}

// prepare is called before a client's messages are forwarded, and reports whether they have waited for the catalog.
func (k *catalogKeeper) prepare(next []byte) (waited bool) {
	cs := k.cs
	if !cs.state.Traces() { // its writes on this server get no probes
		return false
	}
	if k.timer == nil {
		k.timer = time.AfterFunc(catalogKeepInterval, k.keep)
		k.check() // short sessions end before their timer
	}
	if cs.routines.shared.current() != nil { // the catalog that all sessions of the database share
		return false
	}
	k.check()
	if cs.state.AwaitsCatalog(next) {
		cs.pause.during(func() { waited = k.await() }) // keeps a cancel from overtaking the waiting messages
	}
	return waited
}

// keep goes on while the session is idle, so that a quiet pool's next write has nothing to wait for.
func (k *catalogKeeper) keep() {
	cs := k.cs
	defer cs.recoverPanic()
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if cs.stopped {
		return
	}
	if cs.outcomes.enabled { // its unanswered commits can be looked up
		k.check()
	}
	k.timer.Reset(catalogKeepInterval)
}

// canRead reports whether a check may bring a catalog: the gateway can log in as the session's role, and that was not refused.
func (k *catalogKeeper) canRead() bool {
	return k.cs.client.CanReauthenticate() && k.cs.routines.failure == ""
}

// check begins a check of the catalog if one is due.
func (k *catalogKeeper) check() {
	cs := k.cs
	if cs.attached() && cs.client.CanReauthenticate() { // a check may have to log in as the session's role
		cs.routines.beginRefresh(cs.routines.shared.refresher.dueOrChangedBefore())
	}
}

// await waits for a check that may soon make the catalog current, and reports whether there was one. It releases the
// session's lock meanwhile.
func (k *catalogKeeper) await() bool {
	cs := k.cs
	done, left := cs.routines.shared.refresher.awaitable(time.Duration(cs.g.catalogWait.Load()))
	if left <= 0 {
		return false
	}
	cs.mu.Unlock()
	defer cs.mu.Lock()
	select {
	case <-done:
	case <-time.After(left):
	}
	return true
}

// announce is called whenever a transaction may have begun or ended. A change counts from before it is sent: the writes that
// wait for its lock are the first to fire a new trigger.
func (k *catalogKeeper) announce() {
	cs := k.cs
	switch changes := cs.server != nil && cs.state.ChangesSchema(); {
	case changes && k.changing == nil:
		k.changing = &cs.routines.shared.refresher
		k.changing.beginChange()
	case !changes && k.changing != nil:
		k.changing.endChange()
		k.changing = nil
	}
}
