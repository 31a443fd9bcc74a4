// SPDX-License-Identifier: Apache-2.0

package agent

// If too few standbys get the primary's WAL, commits stall, and another primary may do better. Usually the primary
// reports that itself. But it cannot if it is cut off from the raft leader or has no lease, so the leader also measures
// for how long each standby has gone without WAL (PROTOCOL 5.1.e). That a standby streams proves nothing: a WAL
// receiver that gets no WAL connects again and again.

import (
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// walProgress is when the raft leader last knew that a standby held up no commit.
type walProgress struct {
	end      cluster.Position // the furthest in this copy of its data: a new WAL receiver may show less at first
	dataCopy int              // changes with each clone, whose WAL may end earlier than the last copy's
	at       time.Duration
}

// observe takes the standby's last status.
func (w *walProgress) observe(now time.Duration, q *cluster.PeerView, primaryWritable bool) {
	s := q.Status
	switch {
	case s == nil || q.StatusAge > cluster.StatusFresh: // the leader does not hear it, but the primary may
		*w = walProgress{at: now}
	case s.Position.Compare(w.end) > 0 || s.DataCopy != w.dataCopy:
		*w = walProgress{end: s.Position, dataCopy: s.DataCopy, at: now}
	case s.LagS != nil && primaryWritable:
		// Its WAL does not grow, but the primary may be idle. The lag says when the standby last had all of it. That
		// counts only while the primary could write more.
		w.at = max(w.at, now-time.Duration(*s.LagS)*time.Second)
	}
}

// walProgresses holds that of each peer in the present epoch.
type walProgresses map[cluster.Incarnation]walProgress

// measure observes every peer in v, and sets its StarvedFor. since tells how much of the time after a given one the
// leader has watched.
func (all *walProgresses) measure(now time.Duration, v *cluster.LeaderView, since func(time.Duration) time.Duration) {
	if *all == nil {
		*all = walProgresses{}
	}
	primaryLacksLease := slices.ContainsFunc(v.Peers, func(p cluster.PeerView) bool {
		return p.Inc == v.State.Primary() && p.Status != nil && p.Status.LeaseLeftMS == 0
	})
	for i := range v.Peers {
		q := &v.Peers[i]
		w := (*all)[q.Inc]
		w.observe(now, q, !primaryLacksLease)
		(*all)[q.Inc] = w
		q.StarvedFor = min(since(w.at), v.PhaseAge)
	}
}
