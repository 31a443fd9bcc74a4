// SPDX-License-Identifier: Apache-2.0

package api

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/cluster/view"
)

// The status page plots commits, replication lag and free disk space without a monitoring system. For that, each node
// samples the statuses that it gets from its peers anyway. The rate of commits is that at which the primary's
// transaction IDs advance.

const (
	trendInterval = 10 * time.Second
	trendGap      = 2 * trendInterval // samples that are further apart say nothing about the time between them
	trendWindow   = time.Hour
	maxSamples    = 512 // more than an hour's 360, because Run's timer may fire a little early
)

// trendDoc is the document of /trends.
type trendDoc struct {
	Samples []trendSample `json:"samples"` // About one for every 10 s of the last hour in which this node ran, oldest first.
}

type trendSample struct {
	AgeMS   int64             `json:"age_ms"`
	Gap     bool              `json:"gap,omitempty"`             // Samples are missing before this one.
	Commits *float64          `json:"commits_per_s,omitempty"`   // Transaction IDs used since the sample before: rollbacks and savepoints count if they wrote, and reads do not. Absent if unknown.
	Lag     map[string]uint64 `json:"lag_bytes,omitempty"`       // By node, where known.
	Free    map[string]uint64 `json:"disk_free_bytes,omitempty"` // Likewise.
}

// reading is what a view showed at one time.
type reading struct {
	at      time.Duration
	epoch   cluster.Epoch
	nextXID uint64 // zero: unknown
	lag     []nodeBytes
	free    []nodeBytes
}

// nodeBytes is kept in slices, which take a fraction of a map's memory.
type nodeBytes struct {
	node  cluster.NodeName
	bytes uint64
}

// Trends keeps the last hour in memory, for the plots of the status page.
type Trends struct {
	Clock func() time.Duration // monotonic

	mu       sync.Mutex
	readings []reading
}

// Run samples what the node knows anyway, until ctx ends. after is like time.After.
func (t *Trends) Run(ctx context.Context, n Node, after func(time.Duration) <-chan time.Time) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-after(trendInterval):
			t.record(n.View())
		}
	}
}

func (t *Trends) record(v *view.View) {
	r := readingOf(v, t.Clock())
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.readings) == maxSamples {
		t.readings = slices.Delete(t.readings, 0, 1)
	}
	t.readings = append(t.readings, r)
}

func readingOf(v *view.View, at time.Duration) reading {
	r := reading{at: at, epoch: v.Epoch().Epoch}
	// Followers are the nodes of a standby cluster, which copies another site and has no State.
	for _, f := range v.Followers {
		if f.LagKnown && f.State == cluster.FollowStreaming {
			r.lag = append(r.lag, nodeBytes{f.Name, f.LagBytes})
		}
	}
	if v.State == nil || v.Removed != "" {
		return r
	}
	// The ID counts only if the primary's last poll of Postgres is recent, and Postgres does not hang.
	if p, _ := v.PrimaryStatus(); v.ServingPrimary() != 0 && !p.Stale.Poll && p.StuckWhy == "" {
		r.nextXID = p.NextXID
	}
	for _, m := range v.State.Members {
		s, _ := v.StatusOf(m.Inc)
		if s == nil || m.Witness {
			continue
		}
		if lag, known := v.Lag(m.Inc); known {
			r.lag = append(r.lag, nodeBytes{m.Name, lag})
		}
		if s.DiskFree != 0 {
			r.free = append(r.free, nodeBytes{m.Name, s.DiskFree})
		}
	}
	return r
}

func (t *Trends) document() trendDoc {
	d := trendDoc{Samples: []trendSample{}}
	if t == nil {
		return d
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	now, before := t.Clock(), reading{}
	for _, r := range t.readings {
		if now-r.at <= trendWindow {
			d.Samples = append(d.Samples, r.sample(before, now))
		}
		before = r
	}
	return d
}

func (r reading) sample(before reading, now time.Duration) trendSample {
	took := r.at - before.at
	s := trendSample{AgeMS: (now - r.at).Milliseconds(), Gap: took > trendGap, Lag: bytesByNode(r.lag), Free: bytesByNode(r.free)}
	// The IDs are compared only within an epoch, the term of one primary: the next one may reuse some.
	if !s.Gap && took > 0 && r.epoch == before.epoch && before.nextXID != 0 && r.nextXID >= before.nextXID {
		s.Commits = new(float64(r.nextXID-before.nextXID) / took.Seconds())
	}
	return s
}

func bytesByNode(list []nodeBytes) map[string]uint64 {
	out := map[string]uint64{}
	for _, x := range list {
		out[string(x.node)] = x.bytes
	}
	return out
}
