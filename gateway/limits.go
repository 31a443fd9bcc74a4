// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"sync/atomic"

	"github.com/pgquorum/pgquorum/cluster/view"
)

// Some things in a database keep the gateway from resuming its sessions after a failover, or from finding out whether a
// commit has succeeded: a function that leaves state in a session, or an unlogged table. These "limits" are collected
// from the sessions and reported to the nodes, so that the status shows them before a failover does.

// maxLimitsBytes leaves room for the other statistics: a node ignores a report that exceeds maxStatsBytes.
const maxLimitsBytes = maxStatsBytes * 3 / 8

// sessionLimits is what a session's database would deny it at a failover, for the statistics, which cannot take its lock.
type sessionLimits struct {
	published atomic.Pointer[[]view.GatewayLimit]
}

func (l *sessionLimits) load() []view.GatewayLimit {
	if all := l.published.Load(); all != nil {
		return *all
	}
	return nil
}

// publish is called about once a second while the session works. The caller holds cs.mu.
func (l *sessionLimits) publish(cs *clientSession) {
	all := cs.state.Limits()
	if w := &cs.routines; w.failure != "" { // the session's role could not read the database's functions
		all = append(all, view.GatewayLimit{Cause: w.failure, Object: w.user})
	}
	for i := range all {
		all[i].Database = databaseOf(cs.client)
	}
	l.published.Store(&all)
}

// limitSet has one example of each cause in each database.
type limitSet map[[2]string]view.GatewayLimit

func (set limitSet) add(all []view.GatewayLimit) {
	for _, l := range all {
		key := [2]string{l.Database, string(l.Cause)}
		if known, ok := set[key]; !ok || l.Object > known.Object { // the same example in whatever order sessions come
			set[key] = l
		}
	}
}

// report returns as many as fit, and the number of the others.
func (set limitSet) report() (shown []view.GatewayLimit, more int) {
	all, size := slices.SortedFunc(maps.Values(set), func(a, b view.GatewayLimit) int {
		return cmp.Or(cmp.Compare(a.Database, b.Database), cmp.Compare(a.Cause, b.Cause))
	}), 0
	for _, l := range all {
		if b, err := json.Marshal(l); err == nil && size+len(b) < maxLimitsBytes {
			shown, size = append(shown, l), size+len(b)+1
		}
	}
	return shown, len(all) - len(shown)
}
