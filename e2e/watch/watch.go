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
	DSN    string            // to whoever serves as primary: one address or a list
	Nodes  map[string]string // to each node alone, whatever it is
	Lookup pgconn.LookupFunc // of a client that is elsewhere; nil: here
	Dial   pgconn.DialFunc   // the same
	Seed   uint64
	Local  bool // the clients of the single nodes ask for no other node's acknowledgement. Then it is the lease alone that keeps two from writing
	Bulk   bool // one more client writes much at a time
	// Fate asks the cluster what has become of a transaction (PROTOCOL 17); nil: nobody asks.
	Fate func(ctx context.Context, id string) (string, error)
	// Broken is told of the first broken promise that each checker sees.
	Broken func(error)
}

// Watch is all checkers at work.
type Watch struct {
	opt       Options
	stop      context.CancelFunc
	clients   sync.WaitGroup
	bank      *bank
	registers *registers
	order     *order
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
	w := &Watch{opt: opt, registers: &registers{began: time.Now()}, order: newOrder()}
	w.twoWriters, w.notLinear = first(opt.Broken), first(opt.Broken)
	w.bank = &bank{opt: opt, fail: first(opt.Broken), doubts: map[ledger.Key]string{}, said: map[ledger.Key]string{}}
	var err error
	if w.auditor, err = opt.client(opt.DSN, nil); err != nil {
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
		c, e := opt.client(dsn, set)
		if err = errors.Join(err, e); e == nil {
			w.clients.Go(func() { run(c) })
		}
	}
	for i := range 2 {
		start(opt.DSN, nil, func(c *client) { w.bank.transfers(ctx, c, i) })
	}
	start(opt.DSN, nil, func(c *client) { w.bank.count(ctx, c) })
	for i := range 3 {
		start(opt.DSN, nil, func(c *client) { w.use(ctx, c, i) })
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
	w.clients.Go(func() { w.bank.ask(ctx) })
	if err != nil {
		w.Stop()
	}
	return w, err
}

// first passes the first error on. A promise that is broken is mostly broken many times a second.
func first(tell func(error)) func(error) {
	var once sync.Once
	return func(err error) {
		if err != nil {
			once.Do(func() { tell(err) })
		}
	}
}

// Thawed says that processes of a node go on that stood still: what they answer in the first instants may be old (PROTOCOL 15.c).
func (w *Watch) Thawed() { w.thawed.Store(time.Now().UnixNano()) }

// excused reports whether a node was thawed so shortly before.
func (w *Watch) excused(at time.Time) bool {
	return at.Sub(time.Unix(0, w.thawed.Load())) < time.Second
}

// Check holds the bank's book against what its clients were told. The other checkers judge by themselves.
func (w *Watch) Check(ctx context.Context) error {
	for {
		err := w.bank.check(ctx, w.auditor)
		if err == nil || errors.As(err, new(brokenError)) || ctx.Err() != nil {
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
	w.registers.rest(w.notLinear)
}

// Counts is what was judged so far.
type Counts struct {
	Transfers, Doubts, Sums, Accesses, Unsure, Commits int
}

// Counts counts.
func (w *Watch) Counts() (c Counts) {
	w.bank.mu.Lock()
	c.Transfers, c.Doubts, c.Sums = w.bank.history.Count(ledger.Acknowledged), len(w.bank.said), w.bank.sums
	w.bank.mu.Unlock()
	w.registers.mu.Lock()
	c.Accesses, c.Unsure = w.registers.judged, w.registers.unsure
	w.registers.mu.Unlock()
	w.order.mu.Lock()
	c.Commits = w.order.commits
	w.order.mu.Unlock()
	return c
}
