// SPDX-License-Identifier: Apache-2.0

// Command pools is a client of TestBenchGateway: two connection pools of Go, of which the first argument names one. The
// other programs of this directory do the same with the pools of their languages:
//
//	PROGRAM POOL RUN WORKERS URL
//
// Each worker takes a connection of the pool, commits one row, says so, keeps the connection for a moment, gives it back and
// rests. A line is POOL WORKER NUMBER MICROSECONDS, then "ok" or the error. No number is used twice. With "steady" as the last
// argument, a worker of this program also rests after an error, as one who gets a request now and then, and
// the pool paces its attempts while it cannot connect.
package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	_ "github.com/jackc/pgx/v5/stdlib" // the driver "pgx" of database/sql
)

const (
	insert = "insert into pool_rows values ($1, $2, $3)"
	limit  = 5 * time.Second // for one row

	probeInterval = 200 * time.Millisecond
)

// commitFunc commits a row, and calls done while it still has the connection, if the pool allows that.
type commitFunc func(ctx context.Context, row []any, done func()) error

func main() {
	if err := start(os.Args[1], os.Args[2], os.Args[3], os.Args[4]); err != nil {
		slog.Error("the pool does not start", "err", err)
		os.Exit(1)
	}
	select {}
}

func start(name, id, workers, url string) error {
	n, err := strconv.Atoi(workers)
	if err != nil {
		return fmt.Errorf("parse the number of workers: %w", err)
	}
	open := openPgx
	if name == "database/sql" {
		open = openSQL
	}
	one, err := open(url, n)
	if err != nil {
		return err
	}
	steady := len(os.Args) > 5 && os.Args[5] == "steady"
	if steady {
		one = withBreaker(one)
	}
	for worker := range n {
		go func() {
			number := 0
			say := func(what string) {
				fmt.Printf("%s %d %d %d %s\n", name, worker, number, time.Now().UnixMicro(), strings.ReplaceAll(what, "\n", " "))
				number++
			}
			for {
				ctx, cancel := context.WithTimeout(context.Background(), limit)
				err := one(ctx, []any{id, worker, number}, func() { say("ok"); thinkTime() })
				cancel()
				if err != nil {
					say(err.Error())
					if !steady {
						time.Sleep(10 * time.Millisecond)
						continue
					}
				}
				thinkTime()
			}
		}()
	}
	return nil
}

// withBreaker lets one worker try in each probeInterval after a failure to connect, until one commits. Otherwise a large pool's
// logins at the standbys would starve a failover on the same machine.
func withBreaker(commit commitFunc) commitFunc {
	var outage atomic.Pointer[chan struct{}] // closed at its end
	probes := time.Tick(probeInterval)
	return func(ctx context.Context, row []any, done func()) error {
		if ended := outage.Load(); ended != nil {
			select {
			case <-*ended:
			case <-probes:
			case <-ctx.Done():
				return fmt.Errorf("connect: %w", ctx.Err())
			}
		}
		err := commit(ctx, row, func() {
			if ended := outage.Swap(nil); ended != nil {
				close(*ended)
			}
			done()
		})
		if _, failed := errors.AsType[*pgconn.ConnectError](err); failed {
			ended := make(chan struct{})
			outage.CompareAndSwap(nil, &ended)
		}
		return err
	}
}

func thinkTime() { time.Sleep(time.Duration(100+rand.IntN(100)) * time.Millisecond) }

func openPgx(url string, workers int) (commitFunc, error) {
	cfg, err := pgxpool.ParseConfig(url)
	if err != nil {
		return nil, err
	}
	cfg.MaxConns = int32(workers)
	p, err := pgxpool.NewWithConfig(context.Background(), cfg)
	return func(ctx context.Context, row []any, done func()) error {
		step := "connect"
		err := p.AcquireFunc(ctx, func(c *pgxpool.Conn) error {
			step = "write"
			err := pgx.BeginFunc(ctx, c, func(tx pgx.Tx) error {
				_, err := tx.Exec(ctx, insert, row...)
				if err == nil {
					step = "commit"
				}
				return err
			})
			if err == nil {
				done()
			}
			return err
		})
		if err != nil {
			return fmt.Errorf("%s: %w", step, err)
		}
		return nil
	}, err
}

func openSQL(url string, workers int) (commitFunc, error) {
	db, err := sql.Open("pgx", url)
	if err != nil {
		return nil, err
	}
	db.SetMaxOpenConns(workers)
	db.SetMaxIdleConns(workers)
	return func(ctx context.Context, row []any, done func()) error {
		tx, err := db.BeginTx(ctx, nil)
		if err != nil {
			return err
		}
		defer func() { _ = tx.Rollback() }() // without effect after the commit
		if _, err = tx.ExecContext(ctx, insert, row...); err == nil {
			err = tx.Commit()
		}
		if err == nil {
			done() // the pool has the connection again
		}
		return err
	}, nil
}
