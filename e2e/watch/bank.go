// SPDX-License-Identifier: Apache-2.0

package watch

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/pgquorum/pgquorum/cluster"
	"github.com/pgquorum/pgquorum/e2e/ledger"
)

// A bank has so many accounts, and so much on each at first.
const (
	accounts = 8
	opening  = 1000
)

// bank transfers money between accounts, and continuously checks the total.
type bank struct {
	opt  Options
	fail func(error)

	mu       sync.Mutex
	history  ledger.History
	inDoubt  map[ledger.Key]string // transaction ids of in-doubt transfers, until the cluster reports their status
	resolved map[ledger.Key]string // the reported status
	sums     int                   // snapshots whose sum was right
}

const bankTables = `
	create table if not exists account (id int primary key, balance bigint not null);
	create table if not exists transfer (writer int not null, seq bigint not null, source int not null, target int not null, amount bigint not null);
	insert into account select i, 1000 from generate_series(0, 7) i on conflict do nothing`

// levels are the isolation levels in which a sum must be right.
var levels = []pgx.TxIsoLevel{pgx.RepeatableRead, pgx.Serializable}

// transferRow is a row of table transfer.
type transferRow struct {
	ledger.Key
	Source, Target int
	Amount         int64
}

// runTransfers is one client that moves money.
func (b *bank) runTransfers(ctx context.Context, c *client, writer int) {
	defer c.close()
	rng := rand.New(rand.NewPCG(b.opt.Seed, uint64(writer)))
	seq := int64(0)
	loop(ctx, 60*time.Millisecond, func(ctx context.Context) {
		t := transferRow{Writer: writer, Seq: seq, Source: rng.IntN(accounts), Amount: 1 + rng.Int64N(20)}
		t.Target = (t.Source + 1 + rng.IntN(accounts-1)) % accounts
		seq++
		b.transfer(ctx, c, t, levels[rng.IntN(len(levels))])
	})
}

func (b *bank) transfer(ctx context.Context, c *client, t transferRow, level pgx.TxIsoLevel) {
	a := ledger.Attempt{Key: t.Key, Start: time.Now()}
	var id string
	var err error
	a.Outcome, err = c.do(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		tx, err := conn.BeginTx(ctx, pgx.TxOptions{IsoLevel: level})
		if err == nil {
			err = tx.QueryRow(ctx, cluster.TransactionSQL).Scan(&id)
		}
		for _, s := range []struct {
			sql  string
			args []any
		}{
			{"insert into transfer values ($1, $2, $3, $4, $5)", []any{t.Writer, t.Seq, t.Source, t.Target, t.Amount}},
			{"update account set balance = balance - $2 where id = $1", []any{t.Source, t.Amount}},
			{"update account set balance = balance + $2 where id = $1", []any{t.Target, t.Amount}},
		} {
			if err == nil {
				_, err = tx.Exec(ctx, s.sql, s.args...)
			}
		}
		if err != nil {
			if tx != nil {
				_ = tx.Rollback(ctx)
			}
			return fmt.Errorf("%w: %w", errNothingSent, err)
		}
		return tx.Commit(ctx)
	})
	a.Done = time.Now()
	if err != nil {
		a.Err = err.Error()
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.history = append(b.history, a)
	if a.Outcome == ledger.Unknown {
		b.inDoubt[t.Key] = id
	}
}

// runSums sums the accounts twice in each snapshot. Concurrent commits must not be visible.
func (b *bank) runSums(ctx context.Context, c *client) {
	defer c.close()
	n := 0
	loop(ctx, 100*time.Millisecond, func(ctx context.Context) {
		var sums [2]int64
		n++
		_, err := c.do(ctx, func(ctx context.Context, conn *pgx.Conn) error {
			tx, err := conn.BeginTx(ctx, pgx.TxOptions{IsoLevel: levels[n%len(levels)], AccessMode: pgx.ReadOnly})
			for i := range sums {
				if err == nil {
					err = tx.QueryRow(ctx, "select sum(balance)::bigint from account").Scan(&sums[i])
				}
			}
			if tx != nil {
				err = errors.Join(err, tx.Rollback(ctx))
			}
			return err
		})
		if err != nil {
			return
		}
		if err := checkSums(sums[:]...); err != nil {
			b.fail(fmt.Errorf("in a snapshot, %s: %w", levels[n%len(levels)], err))
		}
		b.mu.Lock()
		b.sums++
		b.mu.Unlock()
	})
}

func checkSums(sums ...int64) error {
	for _, s := range sums {
		if s != accounts*opening {
			return fmt.Errorf("the accounts have %v together, and must have %d", sums, accounts*opening)
		}
	}
	return nil
}

// resolveInDoubt asks the cluster for the status of in-doubt transfers (PROTOCOL 17).
func (b *bank) resolveInDoubt(ctx context.Context) {
	if b.opt.Fate == nil {
		return
	}
	loop(ctx, time.Second, func(context.Context) {
		b.mu.Lock()
		open := maps.Clone(b.inDoubt)
		b.mu.Unlock()
		for k, id := range open {
			said, err := b.opt.Fate(ctx, id)
			if err != nil {
				continue // there may be no primary yet
			}
			b.mu.Lock()
			delete(b.inDoubt, k)
			b.resolved[k] = said
			b.mu.Unlock()
		}
	})
}

// check reads transfers and accounts in one snapshot, and compares them with the clients' outcomes.
func (b *bank) check(ctx context.Context, c *client) error {
	b.mu.Lock()
	history, said := slices.Clone(b.history), maps.Clone(b.resolved)
	b.mu.Unlock()
	var book []transferRow
	var has []int64
	_, err := c.do(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		tx, err := conn.BeginTx(ctx, pgx.TxOptions{IsoLevel: pgx.RepeatableRead, AccessMode: pgx.ReadOnly})
		if err != nil {
			return err
		}
		defer func() { _ = tx.Rollback(ctx) }()
		rows, err := tx.Query(ctx, "select balance from account order by id")
		if err != nil {
			return err
		}
		if has, err = pgx.CollectRows(rows, pgx.RowTo[int64]); err != nil {
			return err
		}
		if rows, err = tx.Query(ctx, "select writer, seq, source, target, amount from transfer"); err != nil {
			return err
		}
		book, err = pgx.CollectRows(rows, func(r pgx.CollectableRow) (t transferRow, err error) {
			return t, r.Scan(&t.Writer, &t.Seq, &t.Source, &t.Target, &t.Amount)
		})
		return err
	})
	if err != nil {
		return fmt.Errorf("read the bank's book: %w", err)
	}
	return audit(history, said, book, has)
}

// violationError is a violated guarantee. Any other error only means that the check could not run.
type violationError struct{ error }

func (e violationError) Unwrap() error { return e.error }

// audit checks that every acknowledged transfer is stored once, no failed one is, each in-doubt status was correct, and
// the balances match the transfers. book may be newer than the history.
func audit(h ledger.History, said map[ledger.Key]string, book []transferRow, has []int64) error {
	var keys []ledger.Key
	there := map[ledger.Key]bool{}
	want := slices.Repeat([]int64{opening}, accounts)
	for _, t := range book {
		keys = append(keys, t.Key)
		there[t.Key] = true
		want[t.Source] -= t.Amount
		want[t.Target] += t.Amount
	}
	r := ledger.Check(h, keys)
	r.Strangers = nil // younger than the history
	if err := r.Err(); err != nil {
		for _, a := range h { // what its client was told
			if slices.Contains(r.Lost, a.Key) || slices.Contains(r.Ghosts, a.Key) {
				err = fmt.Errorf("%w\nwriter %d row %d, from %s to %s: %s %s", err, a.Writer, a.Seq, a.Start.Format(clock), a.Done.Format(clock), a.Outcome, a.Err)
			}
		}
		return violationError{fmt.Errorf("transfers: %w", err)}
	}
	for k, s := range said {
		if there[k] != (s == "committed") {
			return violationError{fmt.Errorf("transfer %d of client %d is said to be %q; it is in the book: %t", k.Seq, k.Writer, s, there[k])}
		}
	}
	if !slices.Equal(has, want) {
		return violationError{fmt.Errorf("the accounts have %v, and %v by the book of %d transfers", has, want, len(book))}
	}
	return nil
}
