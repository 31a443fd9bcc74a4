// SPDX-License-Identifier: Apache-2.0

package watch

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgquorum/pgquorum/e2e/ledger"
)

// Options of a watch.
type Options struct {
	DSN    string            // for the primary: one address or a multi-host string
	Nodes  map[string]string // to each node alone, whatever it is
	Lookup pgconn.LookupFunc // for a client in another network; nil: this host's
	Dial   pgconn.DialFunc   // the same
	Seed   uint64
	Local  bool // the per-node clients use synchronous_commit=local, so only the lease prevents two writers
	Bulk   bool // one more client writes much at a time
	// Fate returns the status of an in-doubt transaction (PROTOCOL 17). If nil, none is resolved.
	Fate func(ctx context.Context, id string) (string, error)
	// Broken receives the first violation that each checker finds.
	Broken func(error)
}

// Watch is all checkers at work.
type Watch struct {
	opt       Options
	stop      context.CancelFunc
	clients   sync.WaitGroup
	bank      *bank
	registers *registers
	order     *commitOrder
	thawed    atomic.Int64 // when a node was thawed last
	auditor   *client

	twoWriters, notLinear func(error)
}

const tables = bankTables + `;
	create table if not exists register (id int primary key, value bigint not null);
	create table if not exists probe (node text not null);
	create table if not exists bulk (n int primary key)`

// Start makes the tables and starts all clients.
func Start(ctx context.Context, opt Options) (*Watch, error) {
	w := &Watch{opt: opt, registers: &registers{began: time.Now()}, order: newCommitOrder()}
	w.twoWriters, w.notLinear = firstErrorOnly(opt.Broken), firstErrorOnly(opt.Broken)
	w.bank = &bank{opt: opt, fail: firstErrorOnly(opt.Broken), inDoubt: map[ledger.Key]string{}, resolved: map[ledger.Key]string{}}
	var err error
	if w.auditor, err = opt.newClient(opt.DSN, nil); err != nil {
		return nil, err
	}
	_, err = w.auditor.do(ctx, func(ctx context.Context, c *pgx.Conn) error {
		_, err := c.Exec(ctx, tables)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("make the tables of the watch: %w", err)
	}
	ctx, w.stop = context.WithCancel(context.WithoutCancel(ctx))
	start := func(dsn string, set map[string]string, run func(*client)) {
		c, e := opt.newClient(dsn, set)
		err = errors.Join(err, e)
		if e == nil {
			w.clients.Go(func() { run(c) })
		}
	}
	for i := range 2 {
		start(opt.DSN, nil, func(c *client) { w.bank.runTransfers(ctx, c, i) })
	}
	start(opt.DSN, nil, func(c *client) { w.bank.runSums(ctx, c) })
	for i := range 3 {
		start(opt.DSN, nil, func(c *client) { w.runRegisterClient(ctx, c, i) })
	}
	if opt.Bulk {
		start(opt.DSN, nil, func(c *client) { bulk(ctx, c, opt.Seed) })
	}
	set := map[string]string{}
	if opt.Local {
		set["synchronous_commit"] = "local"
	}
	for node, dsn := range opt.Nodes {
		start(dsn, set, func(c *client) { w.probe(ctx, c, node, opt.Local) })
	}
	w.clients.Go(func() { w.bank.resolveInDoubt(ctx) })
	if err != nil {
		w.Stop()
	}
	return w, err
}

// firstErrorOnly passes on only the first error. A violation usually repeats many times a second.
func firstErrorOnly(tell func(error)) func(error) {
	var once sync.Once
	return func(err error) {
		if err != nil {
			once.Do(func() { tell(err) })
		}
	}
}

// Thawed records that a frozen node has resumed. Its first responses may be stale (PROTOCOL 15.c).
func (w *Watch) Thawed() { w.thawed.Store(time.Now().UnixNano()) }

// justThawed reports whether a node resumed less than a second before at.
func (w *Watch) justThawed(at time.Time) bool {
	return at.Sub(time.Unix(0, w.thawed.Load())) < time.Second
}

// Check audits the bank. The other checkers run by themselves.
func (w *Watch) Check(ctx context.Context) error {
	for {
		err := w.bank.check(ctx, w.auditor)
		if err == nil || errors.As(err, new(violationError)) || ctx.Err() != nil {
			return err
		}
		select { // there may be no primary for a moment
		case <-ctx.Done():
		case <-time.After(100 * time.Millisecond):
		}
	}
}

// Stop ends the clients, after what each is doing.
func (w *Watch) Stop() {
	w.stop()
	w.clients.Wait()
	w.auditor.close()
	w.registers.flush(w.notLinear)
}

// Counts is what has been checked so far.
type Counts struct {
	Transfers, Doubts, Sums, Accesses, Unsure, Commits int
}

// Counts returns the totals so far.
func (w *Watch) Counts() (c Counts) {
	w.bank.mu.Lock()
	c.Transfers, c.Doubts, c.Sums = w.bank.history.Count(ledger.Acknowledged), len(w.bank.resolved), w.bank.sums
	w.bank.mu.Unlock()
	w.registers.mu.Lock()
	c.Accesses, c.Unsure = w.registers.checked, w.registers.unsure
	w.registers.mu.Unlock()
	w.order.mu.Lock()
	c.Commits = w.order.commits
	w.order.mu.Unlock()
	return c
}
