// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
)

// How long each check may go without a result. docs/concepts.md#what-the-status-claims has these figures.
const (
	maxPollAge   = 10 * time.Second
	maxConfigAge = time.Minute
	maxFilesAge  = 15 * time.Minute // it may have to visit millions of them

	freshnessInterval = 2 * time.Second
)

// resultAge is the time since a check last had a result.
type resultAge struct{ ns atomic.Int64 }

func (a *resultAge) reset() { a.ns.Store(0) }

func (a *resultAge) add(d time.Duration) time.Duration { return time.Duration(a.ns.Add(int64(d))) }

// freshness notices checks that hang or keep failing. The agent cannot: to it, silence means that nothing has changed.
type freshness struct{ poll, config, files resultAge }

// advance lets time pass. A pause of the whole process does not count against the checks.
func (f *freshness) advance(d time.Duration) cluster.StaleChecks {
	d = min(d, freshnessInterval)
	return cluster.StaleChecks{Poll: f.poll.add(d) > maxPollAge, Config: f.config.add(d) > maxConfigAge, Files: f.files.add(d) > maxFilesAge}
}

// watch tells the agent whenever other checks are stale than before.
func (f *freshness) watch(ctx context.Context, after func(time.Duration) <-chan time.Time, post func(agent.Event)) {
	var last cluster.StaleChecks
	for from := time.Now(); ; {
		select {
		case <-ctx.Done():
			return
		case now := <-after(freshnessInterval):
			if stale := f.advance(now.Sub(from)); stale != last {
				last = stale
				post(agent.StaleSeen{Checks: stale})
			}
			from = now
		}
	}
}
