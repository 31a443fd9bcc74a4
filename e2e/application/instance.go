// SPDX-License-Identifier: Apache-2.0

package application

import (
	"context"
	"fmt"
	"maps"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

const (
	poolSize = 4
	// orderPace is the resolution of the pause that is reported. The rest is slower, to leave the CPU to the database.
	orderPace  = 100 * time.Millisecond
	leaderPace = 200 * time.Millisecond
	otherPace  = 400 * time.Millisecond
	// patience turns a hang into an error.
	patience = time.Minute
)

// Instance is the application on one machine.
type Instance struct {
	name    string
	config  *pgx.ConnConfig
	journal *journal
	pool    *pgxpool.Pool
	started time.Time
	woken   chan struct{} // has a value if a notification has come since the last Take
	cancel  context.CancelFunc
	workers sync.WaitGroup
	stopped bool
	cutOff  bool // its machine has no network, so nobody waits for it
	excused bool // it has been cut off in this round

	abstains atomic.Bool // it neither has the leader's lock nor asks for it

	mu        sync.Mutex
	heard     keys
	lastHeard int64 // the highest key in heard
}

// openPool opens all sessions of a pool that never replaces one unasked, which would hide that it has ended.
func openPool(ctx context.Context, session *pgx.ConnConfig) (*pgxpool.Pool, error) {
	config, err := pgxpool.ParseConfig("")
	if err != nil {
		return nil, err
	}
	config.ConnConfig, config.MaxConns = session, poolSize
	config.MaxConnLifetime, config.MaxConnIdleTime = 24*time.Hour, 24*time.Hour
	config.ShouldPing = func(context.Context, pgxpool.ShouldPingParams) bool { return false }
	pool, err := pgxpool.NewWithConfig(ctx, config)
	if err != nil {
		return nil, err
	}
	if err := fill(ctx, pool); err != nil {
		pool.Close()
		return nil, err
	}
	return pool, nil
}

func fill(ctx context.Context, pool *pgxpool.Pool) error {
	for range poolSize {
		session, err := pool.Acquire(ctx)
		if err != nil {
			return err
		}
		defer session.Release()
	}
	return nil
}

func startInstance(ctx context.Context, name string, config *pgx.ConnConfig, j *journal) (*Instance, error) {
	pool, err := openPool(ctx, config)
	if err != nil {
		return nil, fmt.Errorf("open the pool of %s: %w", name, err)
	}
	listener, err := listen(ctx, config)
	if err != nil {
		pool.Close()
		return nil, fmt.Errorf("listen on %s: %w", name, err)
	}
	i := &Instance{name: name, config: config, journal: j, pool: pool, started: time.Now(), woken: make(chan struct{}, 1), heard: keys{}}
	ctx, i.cancel = context.WithCancel(ctx)
	s := store{pool}
	i.workers.Go(func() { every(ctx, orderPace, func() { i.try(ctx, Order, s.order) }) })
	i.workers.Go(func() { every(ctx, otherPace, func() { i.try(ctx, Sale, s.sale) }) })
	i.workers.Go(func() { every(ctx, otherPace, func() { i.try(ctx, Cache, s.cache) }) })
	i.workers.Go(func() { every(ctx, otherPace, func() { i.try(ctx, Event, s.event) }) })
	i.workers.Go(func() { every(ctx, otherPace, func() { i.takeIfWoken(ctx, s) }) })
	i.workers.Go(func() { i.keepListening(ctx, listener) })
	i.workers.Go(func() { i.keepCompeting(ctx) })
	return i, nil
}

// Stop ends the instance, whose errors in this round then do not count. If its machine goes down, call it after that: until then,
// the instance should hold its locks as a real one would.
func (i *Instance) Stop() {
	i.cancel()
	i.workers.Wait()
	i.pool.Close()
	i.stopped = true
}

// CutOff says that the instance's machine loses its network. The instance goes on trying. Its errors in this round do not count, but
// its rows and its work as the leader do.
func (i *Instance) CutOff() { i.cutOff, i.excused = true, true }

// Reconnected ends CutOff.
func (i *Instance) Reconnected() { i.cutOff = false }

// HoldBusyRow leaves a transaction open that has locked the busy row, as a Sale does for a moment. Closing its session ends that.
func (i *Instance) HoldBusyRow(ctx context.Context) (*pgx.Conn, error) {
	session, err := pgx.ConnectConfig(ctx, i.config)
	if err != nil {
		return nil, fmt.Errorf("connect %s: %w", i.name, err)
	}
	if _, err := session.Exec(ctx, "BEGIN; UPDATE stock SET sold = sold"); err != nil {
		session.Close(ctx)
		return nil, fmt.Errorf("lock the busy row on %s: %w", i.name, err)
	}
	return session, nil
}

func every(ctx context.Context, pace time.Duration, step func()) {
	ticker := time.NewTicker(pace)
	defer ticker.Stop()
	for ctx.Err() == nil {
		step()
		select {
		case <-ctx.Done():
		case <-ticker.C:
		}
	}
}

func (i *Instance) try(ctx context.Context, work Work, do func(ctx context.Context, key int64) error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	a := i.journal.begin(i.name, work)
	i.journal.end(a, do(ctx, a.key))
}

func (i *Instance) takeIfWoken(ctx context.Context, s store) {
	select {
	case <-i.woken:
		i.try(ctx, Take, s.take)
	default:
	}
}

// pingIdleSessions finds those that have ended in this round, which the pool might not use until a later one.
func (i *Instance) pingIdleSessions(ctx context.Context) {
	for _, session := range i.pool.AcquireAllIdle(ctx) {
		i.try(ctx, Ping, func(ctx context.Context, _ int64) error { return session.Ping(ctx) })
		session.Release()
	}
}

func (i *Instance) keepCompeting(ctx context.Context) {
	c := candidate{config: i.config}
	defer c.resign(ctx)
	every(ctx, leaderPace, func() {
		ctx, cancel := context.WithTimeout(ctx, patience)
		defer cancel()
		if i.abstains.Load() {
			c.resign(ctx)
			return
		}
		a := i.journal.begin(i.name, Campaign)
		err := c.step(ctx, a.key)
		if c.term != 0 {
			a.work, a.term = Lead, c.term
		}
		i.journal.end(a, err)
		if err != nil {
			c.resign(ctx)
		}
	})
}

func (i *Instance) keepListening(ctx context.Context, session *pgx.Conn) {
	i.hear(ctx, session)
	every(ctx, orderPace, func() {
		var next *pgx.Conn
		i.try(ctx, Listen, func(ctx context.Context, _ int64) (err error) {
			next, err = listen(ctx, i.config)
			return err
		})
		if next != nil {
			i.hear(ctx, next)
		}
	})
}

// hear notes a session's notifications, and the error that ends it.
func (i *Instance) hear(ctx context.Context, session *pgx.Conn) {
	defer session.Close(ctx)
	for {
		if err := i.hearOne(ctx, session); err != nil {
			i.journal.end(i.journal.begin(i.name, Listen), err)
			return
		}
		select {
		case i.woken <- struct{}{}:
		default:
		}
	}
}

func (i *Instance) hearOne(ctx context.Context, session *pgx.Conn) error {
	notification, err := session.WaitForNotification(ctx)
	if err != nil {
		return err
	}
	key, err := strconv.ParseInt(notification.Payload, 10, 64)
	if err != nil {
		return err
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	i.heard[key], i.lastHeard = true, max(i.lastHeard, key)
	return nil
}

// checkHeardAfter fails unless the instance has heard of an order with a higher key.
func (i *Instance) checkHeardAfter(key int64) error {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.lastHeard <= key {
		return fmt.Errorf("%s has heard of no order since %d", i.name, i.lastHeard)
	}
	return nil
}

func (i *Instance) asSurvivor() survivor {
	i.mu.Lock()
	defer i.mu.Unlock()
	return survivor{started: i.started, heard: maps.Clone(i.heard)}
}
