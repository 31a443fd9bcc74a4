// SPDX-License-Identifier: Apache-2.0

package application

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// Work is something that an instance does again and again.
type Work string

// The work of an instance. The first six use its pool.
const (
	Order    Work = "order"    // commits a row to the queue, which notifies all instances
	Take     Work = "take"     // takes rows from the queue, after a notification
	Sale     Work = "sale"     // updates the busy row, in a transaction
	Cache    Work = "cache"    // writes to an unlogged table with a sequence
	Event    Work = "event"    // commits with synchronous_commit = off
	Ping     Work = "ping"     // tries an idle session of the pool, at the end of a round
	Listen   Work = "listen"   // waits for notifications, until its session ends
	Campaign Work = "campaign" // asks for the leader's lock, and does not get it
	Lead     Work = "lead"     // gets that lock, or writes through the session that has it
)

// steadyWork is what every instance does at its own pace, whatever the others do.
var steadyWork = []Work{Order, Sale, Cache, Event}

// The primary keys of sales and cache turn a number that is given out twice into an error.
const schema = `
CREATE TABLE orders (key bigint PRIMARY KEY, taken boolean NOT NULL DEFAULT false);
CREATE INDEX ON orders (key) WHERE NOT taken;
CREATE FUNCTION announce() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN PERFORM pg_notify('orders', NEW.key::text); RETURN NULL; END$$;
CREATE TRIGGER announce AFTER INSERT ON orders FOR EACH ROW EXECUTE FUNCTION announce();
CREATE TABLE stock AS SELECT 0::bigint AS sold;
CREATE TABLE sales (number bigint PRIMARY KEY, key bigint NOT NULL);
CREATE UNLOGGED TABLE cache (number bigserial PRIMARY KEY, key bigint NOT NULL);
CREATE TABLE events (key bigint PRIMARY KEY);
CREATE TABLE reports (key bigint PRIMARY KEY)`

// table has a row for each success of one work.
type table struct {
	name string
	work Work
	loss Kind
}

// tables omits the leader's reports, because the first Lead of a term writes none.
var tables = []table{{"orders", Order, LostRow}, {"sales", Sale, LostRow}, {"cache", Cache, LostUnloggedRow}, {"events", Event, LostAsyncRow}}

// store runs the work of the pool.
type store struct{ pool *pgxpool.Pool }

func (s store) order(ctx context.Context, key int64) error {
	_, err := s.pool.Exec(ctx, "INSERT INTO orders (key) VALUES ($1)", key)
	return err
}

func (s store) take(ctx context.Context, _ int64) error {
	_, err := s.pool.Exec(ctx, "UPDATE orders SET taken = true WHERE key IN (SELECT key FROM orders WHERE NOT taken FOR UPDATE SKIP LOCKED)")
	return err
}

func (s store) sale(ctx context.Context, key int64) error {
	return pgx.BeginFunc(ctx, s.pool, func(tx pgx.Tx) error {
		var number int64
		if err := tx.QueryRow(ctx, "UPDATE stock SET sold = sold + 1 RETURNING sold").Scan(&number); err != nil {
			return err
		}
		_, err := tx.Exec(ctx, "INSERT INTO sales VALUES ($1, $2)", number, key)
		return err
	})
}

func (s store) cache(ctx context.Context, key int64) error {
	_, err := s.pool.Exec(ctx, "INSERT INTO cache (key) VALUES ($1)", key)
	return err
}

func (s store) event(ctx context.Context, key int64) error {
	return pgx.BeginFunc(ctx, s.pool, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, "SET LOCAL synchronous_commit = off"); err != nil {
			return err
		}
		_, err := tx.Exec(ctx, "INSERT INTO events VALUES ($1)", key)
		return err
	})
}

// candidate competes for the leader's lock. It believes that it has the lock for as long as its session gives no error.
type candidate struct {
	config  *pgx.ConnConfig
	session *pgx.Conn // nil after an error
	term    int64     // the key of the attempt that got the lock, or 0
}

// step asks for the lock, or does the leader's work.
func (c *candidate) step(ctx context.Context, key int64) (err error) {
	if c.session == nil {
		if c.session, err = pgx.ConnectConfig(ctx, c.config); err != nil {
			return err
		}
	}
	if c.term != 0 {
		_, err = c.session.Exec(ctx, "INSERT INTO reports VALUES ($1)", key)
		return err
	}
	var granted bool
	err = c.session.QueryRow(ctx, "SELECT pg_try_advisory_lock(1)").Scan(&granted)
	if granted {
		c.term = key
	}
	return err
}

func (c *candidate) resign(ctx context.Context) {
	if c.session != nil {
		c.session.Close(ctx)
	}
	c.session, c.term = nil, 0
}

// listen opens a session that gets the key of each order.
func listen(ctx context.Context, config *pgx.ConnConfig) (*pgx.Conn, error) {
	session, err := pgx.ConnectConfig(ctx, config)
	if err != nil {
		return nil, err
	}
	if _, err := session.Exec(ctx, "LISTEN orders"); err != nil {
		session.Close(ctx)
		return nil, err
	}
	return session, nil
}

// readTables returns the keys of all rows. It opens a session, so that it takes none from the pool.
func readTables(ctx context.Context, config *pgx.ConnConfig) (map[Work]keys, error) {
	session, err := pgx.ConnectConfig(ctx, config)
	if err != nil {
		return nil, err
	}
	defer session.Close(ctx)
	stored := map[Work]keys{}
	for _, t := range tables {
		stored[t.work] = keys{}
		var key int64
		rows, _ := session.Query(ctx, "SELECT key FROM "+t.name) // ForEachRow returns its error
		_, err := pgx.ForEachRow(rows, []any{&key}, func() error {
			stored[t.work][key] = true
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	return stored, nil
}
