// SPDX-License-Identifier: Apache-2.0

package pgsession

import (
	"slices"

	"github.com/pgquorum/pgquorum/cluster/view"
)

// Limits returns, for the status, what in the session's database would make a failover worse for it: functions that end
// the session or leave its work in doubt, and whatever keeps the gateway from finding its commits in the WAL. The
// gateway does that with a "probe", a statement of its own, which writes a "marker" into the WAL or else only returns
// the XID. The caller fills in the name of the database.
func (s *Session) Limits() (all []view.GatewayLimit) {
	u := &s.routines
	if u.has(leavesUnlisted) {
		all = append(all, view.GatewayLimit{Cause: view.LimitHiddenState, Object: u.culprit})
	}
	if u.has(actsOutside) {
		all = append(all, view.GatewayLimit{Cause: view.LimitUnknownCode, Object: u.outsider})
	}
	if u.has(readsQueryString) && s.Traces() {
		all = append(all, view.GatewayLimit{Cause: view.LimitReadsQuery})
	}
	if s.MayUseUnlogged() {
		all = append(all, view.GatewayLimit{Cause: view.LimitUnlogged})
	}
	switch method := s.trace.survey.method; {
	case method == untraceable:
		all = append(all, view.GatewayLimit{Cause: view.LimitNoProbe})
	case method == byXID && !s.MayUseUnlogged() && !slices.Contains(s.holds, hold{why: pinTemporary}):
		all = append(all, view.GatewayLimit{Cause: view.LimitNoMarkers})
	}
	return all
}
