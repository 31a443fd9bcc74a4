// SPDX-License-Identifier: Apache-2.0

package gateway

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// Before a switchover, the primary names its successor and goes on serving for a while. The gateway uses that time for
// work that would otherwise be part of the outage. It "inspects" each session, by asking its server for the session's
// state, and opens a "spare" for it: an idle second login at the successor. It reports how many sessions are left, and
// the primary waits while that number falls.

const (
	// concurrentPreparations sessions have their turns at once: both servers handle commits meanwhile.
	concurrentPreparations = 3
	// idleWait is how long a turn waits for its session to end a statement or a transaction, so that it can be inspected.
	idleWait = 25 * time.Millisecond
	// inspectionWait is how long a turn waits for an inspection. The primary gives up after twice that without progress.
	inspectionWait = time.Second
	// catalogPollInterval is the time between two looks at the checks that a plan waits for.
	catalogPollInterval = 5 * time.Millisecond
)

// switchoverPlan is a gateway's preparation for one switchover, while the old primary still serves (PROTOCOL 10.1.h).
type switchoverPlan struct {
	at    Target
	began time.Time
	left  int // sessions that have not had their turn, or then wait for their catalog; guarded by Gateway.mu
}

// prepare inspects each session and gives it a spare, the most recently used ones first.
func (p *switchoverPlan) prepare(ctx context.Context, s *spareSet) {
	g, log := s.g, s.g.opt.Log
	all := g.byLastUse(func(cs *clientSession) bool { return cs.port == ToPrimary })
	if len(all) > 0 {
		if err := p.giveTurns(ctx, s, all); err != nil {
			log = log.With("reason", err.Error())
		}
		p.awaitCatalogs(ctx, g, slices.Clone(all))
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	p.left = 0
	g.reportStats()
	if len(all) > 0 {
		log.Info("logged in ahead of a switchover", "peer", string(p.at.Node), "sessions", len(s.idle), "of", len(all))
	}
}

// giveTurns returns the first reason why a session has got no spare.
func (p *switchoverPlan) giveTurns(ctx context.Context, s *spareSet, all []*clientSession) error {
	g := s.g
	logins, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	// The stamp changes with roles, databases and pg_hba.conf. Without one from before its login, a spare could not be
	// checked after the promotion, so the sessions are then only inspected.
	before := g.lookupOn(ctx, s.link, LoginLookup{Stamp: true}, reauthTimeout)
	s.noteStamp(before)
	if before.Stamp == "" {
		stop(errors.New(before.Error))
	}
	var running sync.WaitGroup
	var failure atomic.Pointer[error]
	turns := make(chan struct{}, concurrentPreparations)
	for _, cs := range all {
		turns <- struct{}{}
		if ctx.Err() != nil || p.tooLate(g) {
			break
		}
		running.Go(func() {
			defer func() { <-turns }()
			p.inspect(cs)
			err := s.open(logins, cs, false)
			if err != nil {
				failure.CompareAndSwap(nil, &err)
			}
			// The successor or the gateway is full, so the remaining sessions are only inspected.
			if errors.Is(err, errNoRoom) {
				stop(err)
			}
			awaitEarlyInspection(cs)
			g.mu.Lock()
			defer g.mu.Unlock()
			p.left = max(1, p.left-1) // sessions may have come since they were counted
		})
	}
	running.Wait()
	if err := failure.Load(); err != nil {
		return *err
	}
	return nil
}

// tooLate reports whether the switchover is off, or has gone on so that further logins would only delay it.
func (p *switchoverPlan) tooLate(g *Gateway) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	// The primary drains once it has stopped taking new transactions, and the epoch advances with the election.
	return g.spares.plan != p || g.m.primaryDraining() || g.m.latestEpoch[p.at.cluster] > p.at.epoch
}

func (p *switchoverPlan) inspect(cs *clientSession) {
	defer cs.recoverPanic()
	cs.mu.Lock()
	defer cs.mu.Unlock()
	// The inspection stays due until the session is idle. The gateway's summary of the database's functions, which
	// tells whether those may have left state in the session, is refreshed in the background.
	cs.early = earlyInspection{before: p, due: true}
	cs.routines.refresh(p.began)
	cs.inspectEarly()
}

// awaitEarlyInspection keeps a session's turn until its inspection is over. A session with a standing spare has no login to
// wait for, so all would be inspected at once, and their clients would wait for the last of those queries.
func awaitEarlyInspection(cs *clientSession) {
	patience := func() time.Duration {
		cs.mu.Lock()
		defer cs.mu.Unlock()
		switch {
		case !cs.attached():
			return 0
		case cs.state.Busy():
			return inspectionWait
		case cs.early.due:
			return idleWait
		}
		return 0
	}
	for began := time.Now(); time.Since(began) < patience(); {
		time.Sleep(minPollInterval)
	}
}

// awaitCatalogs waits until the functions of the sessions' databases are checked. That takes one database at a time, which
// with many of them would outlast the drain, and keep all clients waiting for the whole of it.
func (p *switchoverPlan) awaitCatalogs(ctx context.Context, g *Gateway, pending []*clientSession) {
	for ; ctx.Err() == nil && !p.tooLate(g); time.Sleep(catalogPollInterval) {
		pending = slices.DeleteFunc(pending, func(cs *clientSession) bool {
			cs.mu.Lock()
			defer cs.mu.Unlock()
			return !cs.routines.refresh(p.began)
		})
		if len(pending) == 0 {
			return
		}
		g.mu.Lock()
		p.left = len(pending)
		g.mu.Unlock()
	}
}

// byLastUse returns the sessions that are wanted, the most recently used first. It calls wanted under the session's lock.
func (g *Gateway) byLastUse(wanted func(*clientSession) bool) []*clientSession {
	used := map[*clientSession]time.Time{}
	for _, cs := range g.allSessions() {
		cs.mu.Lock()
		if wanted(cs) {
			used[cs] = cs.routines.activeAt
		}
		cs.mu.Unlock()
	}
	return slices.SortedFunc(maps.Keys(used), func(a, b *clientSession) int { return used[b].Compare(used[a]) })
}
