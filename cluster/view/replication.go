// SPDX-License-Identifier: Apache-2.0

package view

import (
	"slices"

	"github.com/pgquorum/pgquorum/cluster"
)

// What the status and the health checks say about a standby's replication. It combines the standby's own report with
// the primary's pg_stat_replication. A standby appears there under an application_name made of its name, its
// incarnation (the identity of its volume) and the epoch (the primary's term of office).
//
// State.D is the durability in force: Set has the primary and the synchronous standbys, of which K must acknowledge
// each commit. State.Pending is a change of it, which is complete only once the standbys of the new Set have
// acknowledged.

// sender is the primary's WAL sender for a node; nil: the primary lists none now.
func (v *View) sender(inc cluster.Incarnation) *cluster.Sender {
	p, _ := v.PrimaryStatus()
	if p == nil {
		return nil
	}
	app := cluster.SyncName(v.State.NameOf(inc), inc, v.State.Epoch().Epoch)
	if i := slices.IndexFunc(p.Senders, func(s cluster.Sender) bool { return s.App == app }); i >= 0 {
		return &p.Senders[i]
	}
	return nil
}

// Streaming reports whether a standby streams from the primary. The standby must report that itself, because a WAL
// sender outlives a frozen receiver by many seconds. It must also be in the primary's pg_stat_replication, while that
// is known.
func (v *View) Streaming(inc cluster.Incarnation) bool {
	st, _ := v.StatusOf(inc)
	if inc == v.Primary() || st == nil || st.Role != cluster.RoleFollowing || !v.Linked(inc) {
		return false
	}
	if p, _ := v.PrimaryStatus(); p != nil && p.Serving {
		s := v.sender(inc)
		return s != nil && s.State == "streaming"
	}
	return st.Streaming
}

// Stalled reports whether a durability change waits for a standby while none streams. That blocks all membership
// changes (PROTOCOL 9.8).
func (v *View) Stalled() bool {
	p := v.State.Pending
	return p != nil && p.K > 0 && !slices.ContainsFunc(p.Set, v.Streaming)
}

// Reconnecting reports whether a healthy standby does not stream during a durability change. That is expected for a
// moment: the primary ends all WAL senders, so that none goes on with the old synchronous_standby_names
// (PROTOCOL 3.3.a).
func (v *View) Reconnecting(inc cluster.Incarnation) bool {
	p := v.State.Pending
	s, _ := v.StatusOf(inc)
	return p != nil && slices.Contains(p.Set, inc) && slices.Contains(v.State.D.Set, inc) && v.Linked(inc) && !v.Streaming(inc) &&
		s != nil && s.Role == cluster.RoleFollowing && !s.Problems.Serious()
}

// Sync reports whether the primary's Postgres counts a node as a synchronous standby.
func (v *View) Sync(inc cluster.Incarnation) bool {
	if v.State == nil || !slices.Contains(v.State.D.Set, inc) {
		return false
	}
	s := v.sender(inc)
	return s != nil && s.State == "streaming" && (s.Sync == "quorum" || s.Sync == "sync")
}

// Lag is how far the WAL on a node's disk is behind the primary's.
func (v *View) Lag(inc cluster.Incarnation) (bytes uint64, known bool) {
	p, _ := v.PrimaryStatus()
	// Stale.Poll means that a node's query for its position has long had no result, so that its figures are old.
	if p == nil || p.Stale.Poll || inc == v.Primary() {
		return 0, false
	}
	if s := v.sender(inc); s != nil && s.Flush != 0 {
		return Behind(p.Position.LSN, s.Flush), true
	}
	s, _ := v.StatusOf(inc)
	if s == nil || s.Stale.Poll || s.Position.LSN == 0 {
		return 0, false
	}
	return Behind(p.Position.LSN, s.Position.LSN), true
}

// Behind returns by how many bytes at lags ahead, or zero.
func Behind(ahead, at cluster.LSN) uint64 {
	if at >= ahead {
		return 0
	}
	return uint64(ahead - at)
}
