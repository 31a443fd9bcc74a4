// SPDX-License-Identifier: Apache-2.0

package node

import (
	"context"
	"errors"
	"time"

	"github.com/pgquorum/pgquorum/agent"
	"github.com/pgquorum/pgquorum/cluster"
)

// Two things that a primary has are not replicated: the content of its buffer cache, and the counts of dead rows by
// which autovacuum chooses tables. This file makes up for both. Before a switchover, the target reads the blocks that
// the primary has cached. After a promotion, ANALYZE rebuilds the counts. A failure of either stops nothing.

// prewarmTarget copies this primary's cache to the target of a switchover, as far as the time allows (PROTOCOL 10.1.a).
func (s *localServer) prewarmTarget(ctx context.Context, t agent.Task, progress func(string)) {
	if t.Patience == 0 { // the time that the agent allows for this
		return
	}
	ctx, cancel := context.WithTimeout(ctx, t.Patience)
	defer cancel()
	target := s.n.fsm.State().NameOf(t.Peer)
	load := func(ctx context.Context, b cluster.Blocks) (int, error) {
		progress("")
		return s.n.operator.Prewarm(ctx, target, b)
	}
	switch blocks, err := s.cache.CopyTo(ctx, load); {
	case errors.Is(ctx.Err(), context.Canceled): // the switchover is off
	case err != nil:
		s.n.log.Info("the next primary was not fully prewarmed", "peer", string(target), "blocks", blocks, "err", err)
	case blocks > 0:
		s.n.log.Info("prewarmed the next primary", "peer", string(target), "blocks", blocks)
	}
}

const (
	countersDelay    = 10 * time.Second // clients come first after a promotion; it doubles after each incomplete pass
	countersAttempts = 10
)

// rebuildCounters analyzes a primary's tables once after each promotion or start.
func (s *localServer) rebuildCounters(ctx context.Context) {
	type run struct { // changes with each promotion or start
		served     int64
		postmaster int
	}
	var last run
	var due time.Time
	for attempts := 0; ; {
		select {
		case <-ctx.Done():
			return
		case <-s.n.pulse.After(countersDelay / 2):
		}
		v := apiNode{s.n}.View()
		if !v.Serving() || s.n.changesPrimary(ctx) {
			continue
		}
		if now := (run{v.Epoch().Served, s.pg.Pid()}); now != last {
			last, attempts, due = now, 0, time.Now().Add(countersDelay)
		}
		if attempts == countersAttempts || time.Now().Before(due) {
			continue
		}
		if space, err := s.pg.Space(); err != nil || space.Tight() { // ANALYZE writes WAL
			continue
		}
		pass, cancel := cancelWhen(ctx, s.n.changesPrimary)
		tables, err := s.counters.Rebuild(pass, time.UnixMilli(last.served))
		cancel()
		if tables > 0 {
			s.n.log.Info("analyzed tables, so that autovacuum knows their dead rows", "tables", tables)
		}
		attempts++
		switch {
		case err == nil: // done until the next run
			attempts = countersAttempts
		case attempts == countersAttempts:
			s.n.log.Warn("autovacuum may not know the dead rows of some tables: run ANALYZE", "err", err)
		}
		due = time.Now().Add(countersDelay << attempts)
	}
}

// changesPrimary reports whether this primary's clients wait, or soon will. An ANALYZE would take CPU from them, and its
// WAL would rule out the quick stop of PROTOCOL 10.1.i.
func (n *node) changesPrimary(ctx context.Context) bool {
	s, err := n.service(ctx)
	return err != nil || !s.Writes || s.Next != "" // Next is the target of a switchover
}

// cancelWhen returns a context that ends within a beat after the condition holds.
func cancelWhen(ctx context.Context, holds func(context.Context) bool) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	go func() {
		defer cancel()
		for tick := time.Tick(agent.Beat); ctx.Err() == nil && !holds(ctx); {
			<-tick
		}
	}()
	return ctx, cancel
}
