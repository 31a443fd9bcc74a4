// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package gateway

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pgquorum/pgquorum/e2e/internal/harness"
	"github.com/pgquorum/pgquorum/e2e/ledger"
	"github.com/pgquorum/pgquorum/e2e/stack"
	"github.com/pgquorum/pgquorum/tools/needs"
)

const (
	crowdClients    = 1000
	crowdBusy       = 25  // at any time; more than the pool has sessions
	crowdStatements = 150 // more than PgBouncer keeps in a session
	statementBytes  = 6000
)

// TestPgBouncer sets up compose/pgbouncer as the manual does. Its clients never reconnect, get no error from a switchover, and
// learn the outcome of every transaction that a kill interrupts.
func TestPgBouncer(t *testing.T) {
	needs.Declare(t, needs.Long)
	tc, connect := startPgBouncer(t)
	// Cheap hashes, or the logins would take most of the test's time.
	tc.MustSQL(tc.PrimaryNode(), `set scram_iterations = 1; create role app login password 'pw';
		create role boss login superuser password 'pw'; create role copier login replication password 'pw';
		create role former login password 'pw' valid until '2001-01-01';
		create table crowd (writer int, seq bigint); grant all on crowd to app`)
	c := &crowd{tc: tc, idle: make(chan *pgx.Conn, crowdClients)}
	for range crowdClients {
		conn, err := connect("app:pw")
		tc.Must(err)
		c.idle <- conn
	}
	for _, login := range []string{"app:wrong", "boss:pw", "copier:pw", "former:pw", "nobody:pw"} {
		if _, err := connect(login); stateOf(err) != "08P01" {
			t.Errorf("the login %s gets %v", login, err)
		}
	}

	c.during("the start", c.awaitFullSessions)
	for range harness.Rounds(t, 2) {
		if n := c.during("a switchover", func() { tc.SwitchOverTo(tc.OtherNode(tc.PrimaryNode())) }); n > 0 {
			t.Errorf("a switchover has failed %d transactions", n)
		}
		old := tc.AwaitRedundancy().Primary
		c.during("a kill", func() { tc.KillAndAwaitFailover(old) })
		tc.Must(tc.ContainerOf(old).Restart(tc.Ctx))
		tc.AwaitRedundancy()
	}
	if log := harness.Logs(t, tc.ContainerOf("pgbouncer")); strings.Contains(log, "from server when not linked") {
		t.Errorf("PgBouncer has lost idle sessions:\n%s", log)
	}
	tc.StopNode(stack.Gateway)
	tc.Must(tc.ContainerOf(stack.Gateway).Restart(tc.Ctx))
	tc.Must(tc.WaitGateway(tc.Ctx)) // after a refused connection, PgBouncer turns its clients away for a second
	c.during("after a restart of the gateway", func() {})
	c.verify()
	tc.StopNode("pgbouncer")
}

// startPgBouncer returns the cluster, and a function that logs in with "role:password".
func startPgBouncer(t *testing.T) (*harness.Cluster, func(login string) (*pgx.Conn, error)) {
	root := t.TempDir()
	dir := filepath.Join(root, "compose")
	tc := harness.NewClusterFromCopy(t, root, filepath.Join(dir, "pgbouncer", "compose.yml"))
	port := tc.Slot.SparePorts()[0]
	// On a busy machine, a transaction may outlast the default drain.
	harness.Setenv(t, map[string]string{"PGBOUNCER_BASE": harness.OfficialImage(t, "18"), "PGBOUNCER_PORT": fmt.Sprint(port), "PGQUORUM_DRAIN": "10s"})
	tc.Must(tc.Up(tc.Ctx, stack.Gateway))
	tc.AwaitRedundancy()
	shell := harness.NewDocShell(t, tc.Environ())
	shell.Dir, shell.Prelude = dir, "unset COMPOSE_FILE; ln -sfn \"$PGQUORUM_SECRETS\" .secrets\n"
	shell.Run("pgbouncer")
	shell.RunScript("a second setup", "docker compose run --rm -T pgbouncer-setup")
	pooler := tc.ContainerOf("pgbouncer")
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(pooler.Logs(context.Background()))
		}
	})
	harness.WaitLog(t, pooler, "process up", 1)
	return tc, func(login string) (*pgx.Conn, error) {
		return pgx.Connect(tc.Ctx, fmt.Sprintf("postgresql://%s@127.0.0.1:%d/postgres?sslmode=require", login, port))
	}
}

func stateOf(err error) string {
	if e, ok := errors.AsType[*pgconn.PgError](err); ok {
		return e.Code
	}
	return ""
}

// crowd is clients that take turns at writing rows with long prepared statements.
type crowd struct {
	tc   *harness.Cluster
	idle chan *pgx.Conn
	seq  atomic.Int64

	mu      sync.Mutex
	history ledger.History
}

// during writes until every client has had a turn after the event, and returns how many transactions were rolled back.
func (c *crowd) during(name string, event func()) (failed int) {
	began := time.Now()
	func() {
		ctx, stop := context.WithCancel(c.tc.Ctx)
		var writers sync.WaitGroup
		defer writers.Wait()
		defer stop()
		for range crowdBusy {
			writers.Go(func() {
				for ctx.Err() == nil && !c.tc.T.Failed() {
					c.write()
				}
			})
		}
		event()
		last := c.seq.Load() + crowdClients + crowdBusy
		c.tc.Eventually("a turn of every client", func(context.Context) error {
			return harness.ErrorIf(c.seq.Load() < last && !c.tc.T.Failed(), "some have had none")
		})
	}()
	if c.tc.T.Failed() {
		c.tc.T.FailNow()
	}
	h := c.history.Since(began)
	outage, _ := h.Outage()
	c.tc.T.Logf("%s: %d committed, %d rolled back, write outage %s", name, h.Count(ledger.Acknowledged), h.Count(ledger.Failed), outage)
	return h.Count(ledger.Failed)
}

func (c *crowd) write() {
	conn, ctx := <-c.idle, c.tc.Ctx
	defer func() { c.idle <- conn }()
	seq := c.seq.Add(1)
	a := ledger.Attempt{Writer: int(seq % crowdStatements), Seq: seq, Start: time.Now(), Outcome: ledger.Acknowledged}
	insert := func(pgx.Tx) error { // the constant shows it if a name gets another statement
		_, err := conn.Exec(ctx, fmt.Sprintf("insert into crowd values (%d, %*s)", a.Writer, statementBytes, "$1"), seq)
		return err
	}
	var err error
	if seq%2 == 0 {
		err = insert(nil)
	} else {
		err = pgx.BeginFunc(ctx, conn, insert)
	}
	if a.Done = time.Now(); err != nil {
		a.Outcome = ledger.Failed
		if rolledBack := stateOf(err) == "40001" || stateOf(err) == "57P02"; !rolledBack || conn.IsClosed() {
			c.tc.T.Errorf("row %d: %v; the connection is closed: %t", seq, err, conn.IsClosed())
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.history = append(c.history, a)
}

func (c *crowd) awaitFullSessions() {
	conn := <-c.idle
	defer func() { c.idle <- conn }()
	c.tc.Eventually("a session with 500 kB of statements", func(ctx context.Context) error {
		var size int
		c.tc.Must(conn.QueryRow(ctx, "select sum(length(statement)) from pg_prepared_statements").Scan(&size))
		return harness.ErrorIf(size < 500<<10, fmt.Sprint(size, " bytes"))
	})
}

func (c *crowd) verify() {
	rows, _ := (<-c.idle).Query(c.tc.Ctx, "table crowd") // CollectRows returns the error
	stored, err := pgx.CollectRows(rows, pgx.RowToStructByPos[ledger.Key])
	c.tc.Must(err)
	c.tc.Must(ledger.Check(c.history, stored).Err())
}
