// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"time"

	"github.com/pgquorum/pgquorum/gateway/pgsession"
)

// In quorum mode, synchronous_commit = local and remote_write keep the promise that they had on a single server: the
// commit survives a crash (PROTOCOL 16.26.a). pgsession follows the setting. This file sends its statements, which ask
// for the value and raise it, and gets it the "catalog": the gateway's summary of what a database's routines may do.
// replication.go holds back the responses that are left in doubt.

// hasQuorumMode reports whether commits on a server are meant to survive a failover. Its node finds commits only then.
func (g *Gateway) hasQuorumMode(to Target) bool {
	return !to.reads && g.withTable(func(t *routingTable) bool { return t.findsCommits(to) })
}

// guardsCommits is hasQuorumMode for the session's server, without the gateway's lock once it is true. If the mode
// changes to async after that, the node confirms all WAL at once. The caller holds cs.mu.
func (cs *clientSession) guardsCommits() bool {
	cs.guarded = cs.guarded || cs.g.hasQuorumMode(cs.lastTarget)
	return cs.guarded
}

// checkCommitLevel raises a low synchronous_commit before a client's messages, and reports whether they have waited.
// The caller holds cs.mu.
func (cs *clientSession) checkCommitLevel(next []byte) (waited bool) {
	for range 2 { // SHOW and SET
		if !cs.attached() || !cs.guardsCommits() || !cs.state.WantsCommitLevel(next) {
			break
		}
		cs.guarded = cs.g.hasQuorumMode(cs.lastTarget)
		if !cs.guarded { // in async mode, local is the default
			break
		}
		_, _ = cs.server.Write(cs.state.CheckCommitLevel(next)) // as in inspect
		cs.pause.while(cs, cs.state.Busy)
		waited = true
	}
	return waited
}

// doubtLevel returns why backend messages may report a commit that has not waited for the standbys. The caller holds
// cs.mu.
func (cs *clientSession) doubtLevel(msgs []byte) pgsession.CommitDoubt {
	if !cs.guarded {
		return pgsession.NoDoubt
	}
	doubt := cs.state.DoubtLevel(msgs, cs.state.KnowsRoutines())
	if doubt == pgsession.NoDoubt || cs.state.KnowsRoutines() {
		return doubt
	}
	return cs.state.DoubtLevel(msgs, cs.judgeRoutines())
}

// judgeRoutines gives the session the best catalog, and reports whether a better one is neither needed nor to be had.
// The caller holds cs.mu.
func (cs *clientSession) judgeRoutines() bool {
	shared := cs.routines.shared
	cs.routines.update()
	cs.state.UseCurrentCatalog(shared.current())
	if cs.state.KnowsRoutines() || !cs.catalog.canRead() {
		return true
	}
	// A change of the schema has outdated the catalog. The gateway has read its SQL, so it matters only if it has named
	// the setting, or if it may call a routine that does.
	notBefore := shared.refresher.overdueBefore()
	if storedAt := time.Unix(0, cs.g.levelStoredAt.Load()); storedAt.After(notBefore) {
		notBefore = storedAt
	}
	if c := shared.since(notBefore); c != nil && !c.MayLowerCommits() {
		return true
	}
	cs.catalog.check()
	return false
}
