// SPDX-License-Identifier: Apache-2.0

package pgctl

import (
	"context"
	"fmt"
	"sync"
	"syscall"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/pgctl/replication/promote"
	"github.com/pgquorum/pgquorum/pgctl/replication/upstream"
	"github.com/pgquorum/pgquorum/pgformat/wal"
)

// The election assigns the new primary's timeline, but Postgres takes no such argument. It looks for history files, from
// its own timeline upward, and takes the first number that has none. So the numbers in between get placeholder history
// files, the "stubs". Package promote gives the signal, and checks the result.

// promoter keeps the stub history files from changing during a promotion, which picks its timeline by them.
type promoter struct {
	mu sync.RWMutex // locked while stubs are written, and read-locked during a promotion
}

// AddStubs writes stub history files for the timeline numbers between own and next, so that a promotion of this
// Postgres can only take next (PROTOCOL 5.6.b). If they exist, it does not wait for a promotion: standbys attach meanwhile.
func (p *Postgres) AddStubs(own, next cluster.Timeline) error {
	p.promoter.mu.RLock()
	exist := wal.HasStubs(p.dataFile("pg_wal"), own, next)
	p.promoter.mu.RUnlock()
	if exist {
		return nil
	}
	p.promoter.mu.Lock()
	defer p.promoter.mu.Unlock()
	if err := wal.WriteStubs(p.dataFile("pg_wal"), own, next); err != nil {
		return fmt.Errorf("add stubs for the timelines between %d and %d: %w", own, next, err)
	}
	return nil
}

// Promote promotes this Postgres to timeline t. It returns once Postgres writes there, after checking that the old
// timeline ends at the elected position (PROTOCOL 5.6.b and c). After an error the caller must kill Postgres.
func (p *Postgres) Promote(ctx context.Context, t cluster.Timeline, elected cluster.Position) (promote.Result, error) {
	pid := p.Pid()
	if pid == 0 {
		return promote.Result{}, fmt.Errorf("promote: %w", ErrNotRunning)
	}
	p.promoter.mu.RLock()
	defer p.promoter.mu.RUnlock()

	// The gate, the pg_hba.conf that rejects clients, was closed before, and a refused test login normally proves that.
	// But a lock that replay holds can block every login, ours too, until the promotion ends.
	gateIsUnproved := p.config.GateUnproved()
	if p.config.StopSlotSync() {
		// Promotion waits for the slot sync worker to exit, and older minor versions cannot stop it while it waits for
		// the parked upstream. The settings for the promotion keep Postgres from starting another one.
		if _, err := upstream.SignalSlotSync(pid, syscall.SIGTERM); err != nil {
			return promote.Result{}, fmt.Errorf("promote: %w", err)
		}
	}
	// An unopened server was elected while it accepted no connections yet.
	params := promote.Params{
		PGDATA:        p.opt.DataDir,
		PostmasterPID: pid,
		Timeline:      t,
		Elected:       elected,
		Ask:           p.urgentQuerier(),
		Unopened:      gateIsUnproved || p.isUnopened(), // either way, no login works before the promotion
	}
	var res promote.Result
	var err error
	p.withUnlogged(ctx, elected, func() { res, err = promote.Promote(ctx, params) })
	if err == nil && gateIsUnproved { // the locks of replay are gone, so the test login works now (PROTOCOL 1.10.b)
		err = p.config.CloseGateAgain(ctx)
	}
	return res, err
}
