// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package harness

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// Believers are clients of a gateway that never retry, and take every answer to a commit for true.
type Believers struct {
	running context.Context
	stop    context.CancelFunc
	clients sync.WaitGroup

	mu      sync.Mutex
	answers []string // by the ID of the row: a SQLSTATE, or one of the following
}

// Answers without a SQLSTATE.
const (
	AnswerOK     = "ok"
	AnswerClosed = "closed"
	answerWrong  = "a wrong result"
)

// BelieversTable has to exist, and be empty, before they start.
const BelieversTable = "create table if not exists believed (id int); truncate believed"

// StartBelievers starts clients with and without transaction blocks, in both protocols. Each writes once in a pause at most.
func StartBelievers(ctx context.Context, dsn string, pause time.Duration) *Believers {
	running, stop := context.WithCancel(ctx)
	b := &Believers{running: running, stop: stop}
	b.Add(ctx, dsn, 8, pause)
	return b
}

// Add starts n more clients.
func (b *Believers) Add(ctx context.Context, dsn string, n int, pause time.Duration) {
	running := b.running
	for i := range n {
		mode := []pgx.QueryExecMode{pgx.QueryExecModeCacheStatement, pgx.QueryExecModeSimpleProtocol}[i%2]
		b.clients.Go(func() {
			pace := time.NewTicker(pause)
			defer pace.Stop()
			for ; running.Err() == nil; <-time.After(100 * time.Millisecond) {
				c, err := pgx.Connect(running, dsn)
				if err != nil {
					continue
				}
				for ; running.Err() == nil && !c.IsClosed(); <-pace.C {
					b.write(ctx, c, mode, i%4 > 1)
				}
				_ = c.Close(ctx)
			}
		})
	}
}

func (b *Believers) write(ctx context.Context, c *pgx.Conn, mode pgx.QueryExecMode, block bool) {
	b.mu.Lock()
	id, returned := len(b.answers), -1
	b.answers = append(b.answers, AnswerClosed)
	b.mu.Unlock()
	insert := func(pgx.Tx) error {
		return c.QueryRow(ctx, "insert into believed values ($1) returning id", mode, id).Scan(&returned)
	}
	var err error
	if block {
		err = pgx.BeginFunc(ctx, c, insert)
	} else {
		err = insert(nil)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	switch e, refused := errors.AsType[*pgconn.PgError](err); {
	case refused:
		b.answers[id] = e.Code
	case err == nil && returned == id:
		b.answers[id] = AnswerOK
	case !c.IsClosed():
		b.answers[id] = answerWrong
	}
}

// StopAndVerify compares each answer with the rows, and counts the answers.
func (b *Believers) StopAndVerify(tc *Cluster) map[string]int {
	tc.T.Helper()
	b.stop()
	b.clients.Wait()
	rows, count := map[string]int{}, map[string]int{}
	for id := range strings.FieldsSeq(tc.MustSQL(tc.PrimaryNode(), "select id from believed")) {
		rows[id]++
	}
	for id, answer := range b.answers {
		count[answer]++
		n, unknown := rows[strconv.Itoa(id)], answer == "08007" || answer == AnswerClosed
		if n > 1 || answer == answerWrong || (!unknown && (n == 1) != (answer == AnswerOK || answer == "08Q01")) {
			tc.T.Errorf("row %d was answered with %s, and is there %d times", id, answer, n)
		}
	}
	return count
}

// InterruptedCommits returns the gateways' counts by outcome, from the primary's metrics.
func (tc *Cluster) InterruptedCommits() map[string]int {
	tc.T.Helper()
	count := map[string]int{}
	for line := range strings.Lines(tc.ExecOnPrimary(getMetrics)) {
		if _, rest, found := strings.Cut(line, `outcome="`); found && strings.HasPrefix(line, "pgquorum_gateway_interrupted_commits_total") {
			outcome, value, _ := strings.Cut(strings.TrimSpace(rest), `"} `)
			n, err := strconv.Atoi(value)
			tc.Must(err)
			count[outcome] += n
		}
	}
	return count
}
