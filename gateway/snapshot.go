// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/gateway/pgsession"
)

// A snapshot from pg_export_snapshot can be imported only on the same server, as the workers of pg_dump --jobs do. The
// read port spreads its clients, the "readers", over several servers. So the gateway notes which sessions may hold an
// exported snapshot, and readers of the same database prefer their servers.

// exportedSnapshot is a snapshot that a reader may hold for others. It exists on one server, until its transaction ends.
type exportedSnapshot struct {
	from, database string // of that reader
	namedAt        time.Time
	at             Target
}

// noteExport remembers that a reader exports snapshots. That holds for all its transactions, since it may have prepared the
// statement.
func (cs *clientSession) noteExport(b []byte) {
	if cs.port == ToStandby && pgsession.MayExportSnapshot(b) {
		cs.export.Store(&exportedSnapshot{from: remoteAddress(cs.raw).Addr().String(), database: databaseOf(cs.client), namedAt: time.Now()})
	}
}

// snapshotsFor returns the snapshots that a reader could import, newest first. The caller holds g.mu.
func (g *Gateway) snapshotsFor(cs *clientSession) (found []exportedSnapshot) {
	if cs.port != ToStandby {
		return nil
	}
	database, isNew := databaseOf(cs.client), cs.lastTarget == Target{}
	for _, o := range g.sessions {
		export, at := o.export.Load(), o.at.Load()
		open := export != nil && at != nil && o.inTransaction.Load()
		if open && export.database == database && (at.reads || isNew) { // an older reader may have just left the primary
			s := *export
			s.at = *at
			found = append(found, s)
		}
	}
	slices.SortFunc(found, func(a, b exportedSnapshot) int { return b.namedAt.Compare(a.namedAt) })
	return found
}
