// SPDX-License-Identifier: Apache-2.0

package agent

import (
	"slices"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
)

// walProgress is when the raft leader last knew that a standby held up no commit (PROTOCOL 5.1.e). That it streams proves
// nothing: a WAL receiver that gets no WAL connects again and again.
type walProgress struct {
	end      cluster.Position // the furthest in this copy of its data: a new WAL receiver may show less at first
	dataCopy int
	at       time.Duration
}

// observe takes the standby's last status. Having all WAL counts only while the primary could write more.
func (w *walProgress) observe(now time.Duration, q *cluster.PeerView, primaryWritable bool) {
	switch s := q.Status; {
	case s == nil || q.StatusAge > cluster.StatusFresh:
		*w = walProgress{at: now}
	case s.Position.Compare(w.end) > 0 || s.DataCopy != w.dataCopy:
		*w = walProgress{s.Position, s.DataCopy, now}
	case s.LagS != nil && primaryWritable:
		w.at = max(w.at, now-time.Duration(*s.LagS)*time.Second)
	}
}

// walProgresses holds that of each peer in the present epoch.
type walProgresses map[cluster.Incarnation]walProgress

// measure sets StarvedFor. since tells how much time the leader has watched.
func (all *walProgresses) measure(now time.Duration, v *cluster.LeaderView, since func(time.Duration) time.Duration) {
	if *all == nil {
		*all = walProgresses{}
	}
	noLease := slices.ContainsFunc(v.Peers, func(p cluster.PeerView) bool {
		return p.Inc == v.State.Primary() && p.Status != nil && p.Status.LeaseLeftMS == 0
	})
	for i := range v.Peers {
		q := &v.Peers[i]
		w := (*all)[q.Inc]
		w.observe(now, q, !noLease)
		(*all)[q.Inc], q.StarvedFor = w, min(since(w.at), v.PhaseAge)
	}
}
